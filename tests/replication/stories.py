"""The rows of the comparison: a keepalived.conf, the events, and the counts that decide."""

import random
from collections.abc import Callable
from dataclasses import dataclass, replace

import events
import scripts

MASTER, STANDBY = "master", "standby"
LOSSES = ("lost writes", "events with stream losses", "events without a replica")


@dataclass(frozen=True)
class Setup:
    """The lines in which the files of keepalived differ, and the choice of the script."""

    preemption: str = ""
    # The import takes a pool for a database if its check has the name of one.
    check_name: str = "alive"
    check: str = "/usr/bin/redis-cli ping"
    check_setting: str = "fall 2"
    global_setting: str = ""
    waits_for_copy: bool = False
    # A backup command that replaces the scripts for Redis.
    ordinary_script: str = ""


@dataclass(frozen=True)
class Story:
    setup: Setup
    # Each event strikes the host that has this role when the event begins.
    steps: list[tuple[str, Callable]]
    # The build fails if one of these counts exceeds that of keepalived.
    judged: tuple[str, ...] = LOSSES
    # The build fails if one of these counts is above zero, whatever keepalived does.
    is_lossless: bool = False
    may_be_not_ready: bool = False
    # The last release writes and installs the import.
    begins_with_release: bool = False


PREEMPTS = Setup()
STAYS = Setup("nopreempt")
RETURNS = Setup("preempt_delay 5")
RECIPE = Setup(check_name="redis", check="/usr/bin/redis-cli -e ping", waits_for_copy=True)
# A stale standby costs data only once it is promoted.
FAILOVER = (MASTER, events.dies)
WEIGHTED = Setup(check="/usr/bin/pgrep -x haproxy", check_setting="weight 20")
RETURNS_OF_BOTH = [(STANDBY, events.restarts_daemon), (MASTER, events.dies_and_returns)]


def with_script(command: str, steps: list[tuple[str, Callable]], setup: Setup = WEIGHTED) -> Story:
    setup = replace(setup, ordinary_script=command)
    return Story(setup, [(MASTER, scripts.installs_script), *steps], judged=scripts.COUNTS)


def after_upgrade(story: Story) -> Story:
    upgrade = [(STANDBY, events.upgrades), (MASTER, events.upgrades)]
    steps = [*upgrade,  *story.steps]
    return replace(story, steps=steps, begins_with_release=True)


ROWS = {
    "drain-stays": Story(STAYS, [(MASTER, events.drains), FAILOVER]),
    "drain-preempts": Story(PREEMPTS, [(MASTER, events.drains), FAILOVER]),
    "standby-restarts": Story(STAYS, [(STANDBY, events.restarts_daemon_and_redis), FAILOVER]),
    "slow-boot": Story(RETURNS, [(MASTER, events.reboots_slowly), FAILOVER]),
    "weight-stays": Story(
        replace(STAYS, check_setting="weight -20"),
        [(MASTER, events.is_busy_beside_stale_standby)],
        may_be_not_ready=True,
    ),
    "weight-restart": Story(
        WEIGHTED,
        [(MASTER, events.restarts_haproxy)],
        judged=("moves", "promotions"),
    ),
    "startup-delay": Story(
        replace(STAYS, global_setting="vrrp_startup_delay 20"),
        [(STANDBY, events.boots_behind_silent_port)],
        judged=(*LOSSES, "promotions"),
    ),
    "upgrade": Story(
        STAYS,
        [
            (STANDBY, events.upgrades),
            (MASTER, events.upgrades),
            (STANDBY, events.reboots),
            (MASTER, events.dies_and_returns),
            (MASTER, events.restarts_redis),
            FAILOVER,
        ],
        is_lossless=True,
        begins_with_release=True,
    ),
    "recipe-slow-copy": Story(
        RECIPE,
        [(MASTER, events.returns_with_slow_copy), FAILOVER],
        # Without a failback, the row would pass with any script.
        judged=(*LOSSES, "events without a failback"),
        is_lossless=True,
    ),
    "recipe-peer-dies": Story(RECIPE, [(MASTER, events.loses_peer_during_copy)]),
    "recipe-peer-down": Story(
        RECIPE, [(STANDBY, events.boots_without_peer), FAILOVER], is_lossless=True
    ),
    "recipe-two-replicas": Story(
        RECIPE, [(MASTER, events.starts_beside_replica), FAILOVER], is_lossless=True
    ),
    "script-logs": with_script(scripts.LOGS, [*RETURNS_OF_BOTH, (MASTER, events.reboots)]),
    "script-fails": with_script(scripts.FAILS, [(MASTER, events.reboots)], PREEMPTS),
    "script-exits-1": with_script(scripts.ENDS_WITH_A_TEST, [(MASTER, events.reboots)], PREEMPTS),
    "script-restarts": with_script(
        scripts.RESTARTS, [*RETURNS_OF_BOTH, (MASTER, scripts.stops_haproxy)]
    ),
    "script-restarts-later": with_script(scripts.RESTARTS_LATER, RETURNS_OF_BOTH),
    "script-takes-long": with_script(scripts.TAKES_LONG, [(MASTER, scripts.dies_and_runs_script)]),
    "script-upgrade": after_upgrade(with_script(scripts.FAILS, [(MASTER, events.reboots)])),
}


def drawn(seed: int) -> Story:
    dice = random.Random(seed)
    preemption = dice.choice([PREEMPTS, STAYS, RETURNS]).preemption
    setup = replace(dice.choice([PREEMPTS, RECIPE]), preemption=preemption)
    steps = [(dice.choice([MASTER, STANDBY]), event) for event in dice.sample(events.ORDINARY, 5)]
    return Story(setup, [*steps, FAILOVER])


def named(name: str) -> Story | None:
    seed = name.removeprefix("seed-")
    return drawn(int(seed)) if seed != name and seed.isdecimal() else ROWS.get(name)
