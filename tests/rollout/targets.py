"""Pool targets follow their pools: in bursts of changes, against an operator, and after the daemon's end."""

import random
import time

POOLS = ["one", "two", "three", "four"]
BURSTS = 10
# The service takes a moment to start and to stop, so that changes arrive in each of its states.
UNIT = """cat > /etc/systemd/system/{pool}.service <<'END'
[Unit]
PartOf=rendezvip-pool@{pool}.target
StartLimitIntervalSec=0
[Service]
ExecStartPre=/bin/sleep 0.1
ExecStart=/bin/sleep infinity
ExecStop=/bin/sleep 0.1
[Install]
WantedBy=rendezvip-pool@{pool}.target
END
systemctl enable --quiet {pool}
"""
# Succeeds if no job is left and exactly the services of the listed pools run.
FOLLOWS = f"""
[ -z "$(systemctl list-jobs --no-legend)" ] || exit
for pool in {" ".join(POOLS)}; do
    wanted=inactive; [ ! -e /run/rendezvip/pools/$pool ] || wanted=active
    found=$(systemctl is-active rendezvip-pool@$pool.target $pool | sed s/failed/inactive/ | sort -u)
    [ "$found" = $wanted ] || {{ echo "$pool is $found instead of $wanted"; exit 1; }}
done
"""


def check(rollout) -> str:
    rollout.on_all(lambda one: one.run("".join(UNIT.format(pool=pool) for pool in POOLS)))
    manifest = "{{apiVersion: rendezvip/v1, kind: VipPool, metadata: {{name: {}}}, spec: {{addresses: [10.99.0.{}]}}}}"
    rollout.push(" && ".join(f"echo '{manifest.format(pool, 120 + at)}' > pools/{pool}.yaml" for at, pool in enumerate(POOLS)))
    rollout.settle()
    for one in rollout.hosts.values():
        services_follow_with_each_installation(rollout, one)
    one = rollout.hosts["edge-c"]
    target_that_differs_is_corrected(one)
    target_that_cannot_start_is_reported(one, rollout.hosts["edge-a"])
    service_that_does_not_run_is_reported(one)
    targets_follow_bursts(one)
    rollout.on_all(lambda one: one.run("systemctl start rendezvip && rendezvip resume"))
    rollout.settle()
    return f"targets follow their pools with the archive, the role's binary and the package, and in {BURSTS} bursts of changes"


def services_follow_with_each_installation(rollout, one):
    """Gives all pools to this host."""
    one.run("rendezvip resume")
    rollout.on_all(lambda other: other is one or other.run("rendezvip drain --wait"))
    one.until(f"[ $(ls /run/rendezvip/pools | wc -l) = {len(POOLS)} ]")
    rollout.on_all(lambda other: other.until(FOLLOWS, 30))


def target_that_differs_is_corrected(one):
    one.run("systemctl stop rendezvip-pool@one.target")
    one.until(FOLLOWS, 30)


def target_that_cannot_start_is_reported(one, other):
    drift = "rendezvip status | grep 'RV0360: targets: rendezvip-pool@one.target is inactive'"
    one.run("systemctl mask --quiet --now rendezvip-pool@one.target")
    other.until(drift, 60)
    one.run("systemctl unmask --quiet rendezvip-pool@one.target")
    one.until(FOLLOWS, 30)
    other.until(f"! {drift}", 60)


def service_that_does_not_run_is_reported(one):
    """One service waits for a mount that fails, and another ends soon after each start."""
    faults = {
        "one": "[Unit]\nRequiresMountsFor=/data\n",
        "two": "[Service]\nExecStart=\nExecStart=/bin/sh -c 'sleep 3; exit 1'\nRestart=always\n",
    }
    finding = "rendezvip status | grep '{} failed, but the VIPs stay here'"
    one.run(f"! {finding.format('')}")
    one.path("/etc/systemd/system/data.mount").write_text("[Mount]\nWhat=/nowhere/disk\nWhere=/data\nType=ext4\n")
    for pool, text in faults.items():
        one.run(f"mkdir /etc/systemd/system/{pool}.service.d")
        one.path(f"/etc/systemd/system/{pool}.service.d/fault.conf").write_text(text)
    one.run("systemctl daemon-reload; systemctl stop rendezvip")
    one.until(FOLLOWS, 30)
    one.run("systemctl start rendezvip")
    one.until(finding.format("one.service, two.service"), 90)
    one.run("rm -r /etc/systemd/system/{one.service.d,two.service.d,data.mount}; systemctl daemon-reload; systemctl restart one two")
    one.until(f"! {finding.format('')}", 90)


def targets_follow_bursts(one):
    """This plays the daemon, so its repair cannot hide a lost change."""
    one.run("systemctl stop rendezvip")
    one.until(FOLLOWS, 30)
    pools, draw = one.path("/run/rendezvip/pools"), random.Random(1)
    pools.mkdir(parents=True)
    for _ in range(BURSTS):
        for pool in draw.choices(POOLS, k=8):
            if (pools / pool).exists():
                (pools / pool).unlink()
            else:
                (pools / pool).touch()
            pools.with_name("pools-changed").touch()
            time.sleep(draw.choice([0, 0.005, 0.02, 0.08]))
        one.until(FOLLOWS, 30)
    one.run("rm -r /run/rendezvip")
