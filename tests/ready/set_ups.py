"""Pairs of keepalived in front of HAProxy, as people have them, each with its scripts."""

from dataclasses import dataclass, field

CONFIGURATION = """global_defs {{
    script_user root
}}
{checks}
vrrp_instance web {{
    state BACKUP
    interface eth0
    virtual_router_id 7
    priority {priority}
    virtual_ipaddress {{
        10.99.0.100/24
    }}
    track_script {{
        {names}
    }}
    {instance}
}}
"""
RUNS = "/usr/bin/pgrep -x haproxy"
NOTIFY = "notify /etc/keepalived/state.sh"


@dataclass(frozen=True)
class SetUp:
    # The command and one more setting of each check, by its name.
    checks: dict[str, tuple[str, str]]
    # Further lines of the instance.
    instance: str = ""
    # The files in /etc/keepalived, without their first line.
    scripts: dict[str, str] = field(default_factory=dict)
    is_ready: bool = True
    # HAProxy runs only where a script has started it.
    is_cold: bool = False

    def configuration(self, priority: int) -> str:
        checks = "\n".join(
            f'vrrp_script {name} {{\n    script "{command}"\n    interval 1\n    {setting}\n}}'
            for name, (command, setting) in self.checks.items()
        )
        names = "\n        ".join(self.checks)
        return CONFIGURATION.format(checks=checks, priority=priority, names=names, instance=self.instance)


def on_state(**commands: str) -> dict[str, str]:
    cases = "".join(f"{state}) {command} ;;\n" for state, command in commands.items())
    return {"state.sh": f"case $3 in\n{cases}esac"}


STRICT = {"alive": (RUNS, "fall 2")}
WEIGHTED = {"alive": (RUNS, "weight 20")}

ROWS = {
    "plain": SetUp(STRICT),
    "bonus": SetUp(WEIGHTED),
    "check-script": SetUp(
        {"alive": ("/etc/keepalived/check.sh", "fall 2")},
        scripts={"check.sh": f"{RUNS} >/tmp/pids && [ -s /tmp/pids ]"},
    ),
    "cold-standby": SetUp(
        WEIGHTED,
        NOTIFY,
        on_state(MASTER="systemctl start haproxy", BACKUP="systemctl stop haproxy"),
        is_cold=True,
    ),
    "exits-with-1": SetUp(WEIGHTED, NOTIFY, {"state.sh": '[ "$3" = MASTER ] && logger became the master'}),
    "asks-for-keepalived": SetUp({"self": ("/usr/bin/killall -0 keepalived", "weight 20"), **WEIGHTED}),
    "two-bonuses": SetUp(WEIGHTED, "track_interface {\n        eth1 weight 15\n    }"),
    "state-in-tmp": SetUp(
        {"alive": ("/etc/keepalived/check.sh", "fall 2")},
        NOTIFY,
        {"check.sh": f"grep -q MASTER /tmp/state || exit 0\n{RUNS}", "state.sh": 'echo "$3" >/tmp/state'},
        is_ready=False,
    ),
    "fault-restarts": SetUp(STRICT, NOTIFY, on_state(FAULT="systemctl restart haproxy"), is_ready=False),
}
