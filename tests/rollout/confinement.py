#!/usr/bin/env python3
"""`doctor` runs no check as root, and no output of a node has the password of its proxy.

    tests/rollout/confinement.py DEB RPM FOLDER [CASE...]

The arguments are those of `removal.py`. The cases are `doctor` and `proxy`.
"""

import removal
from removal import Site

CHECKS = """
apiVersion: rendezvip/v1
kind: Agent
source: {directory: /srv/vips}
checks:
  failing: {exec: [/bin/sh, -c, "id -un >>/var/lib/rendezvip/users; false"]}
  private: {exec: [/opt/private]}
"""
# The status goes to a repository on the host, so it can report that the source fails.
BEHIND_PROXY = """
apiVersion: rendezvip/v1
kind: Agent
source: {git: {url: "https://git.example/vips.git", poll: 1s}}
status: {git: {url: /var/lib/rendezvip/status.git}}
"""
DROP_IN = """[Service]
Environment=https_proxy=http://bot:SECRET/UP1#SECRET@127.0.0.1:1 RENDEZVIP_LOG=debug
ExecStart=
ExecStart=/usr/bin/rendezvip run --record /var/lib/rendezvip/recording
"""


def doctor(site: Site) -> None:
    site.host.run("dpkg --install /opt/rendezvip.deb; install -m 700 /bin/true /opt/private")
    site.start_node()
    site.host.path("/etc/rendezvip/node.yaml").write_text(CHECKS)
    findings = site.host.run("rendezvip doctor --for 100ms", check=False)
    assert "RV0340: `private`" in findings and "`failing` fails" in findings, findings
    site.host.run("systemctl mask --now rendezvip; rendezvip doctor --for 100ms", check=False)
    users = site.host.run("cat /var/lib/rendezvip/users").split()
    assert users == ["rendezvip"], users


def proxy(site: Site) -> None:
    site.host.run("dpkg --install /opt/rendezvip.deb; mkdir /etc/systemd/system/rendezvip.service.d")
    site.start_node()
    removal.await_service("the node")
    site.host.path("/etc/systemd/system/rendezvip.service.d/proxy.conf").write_text(DROP_IN)
    site.host.path("/etc/rendezvip/node.yaml").write_text(BEHIND_PROXY)
    git = "runuser -u rendezvip -- git --git-dir /var/lib/rendezvip/status.git"
    site.host.run(f"cd /; {git} init -q --bare; systemctl daemon-reload; systemctl restart rendezvip")
    site.host.until(f"cd /; {git} log --all --patch | grep git.example")
    outputs = {
        "the commits": f"cd /; {git} log --all --patch",
        "the status": "rendezvip status --format json; rendezvip doctor --for 100ms",
        "the log": "systemctl stop rendezvip; journalctl -u rendezvip",
        "the recording": "tr -cd '[:print:]' </var/lib/rendezvip/recording",
    }
    texts = {name: site.host.run(command, check=False) for name, command in outputs.items()}
    assert all("git.example" in text for text in texts.values()), texts
    leaks = [name for name, text in texts.items() if "SECRET" in text]
    assert not leaks, leaks


if __name__ == "__main__":
    removal.main(__doc__, [doctor, proxy])
