"""The cases in which a playbook has to refuse, on a running cluster. docs/internals/guards.md names these functions."""

import re

import package

NO_QUORUM = "may not stop now: 1 of 3 voters.*edge-c"
ESTABLISHED = """rendezvip status --format json | grep -q '"established":true'"""


def check(rollout):
    playbooks_refuse_other_versions(rollout)
    install_refuses_unreadable_repository(rollout)
    rollout.hosts["edge-c"].run("systemctl stop rendezvip")
    for name in ("edge-a", "edge-b"):
        rollout.hosts[name].until(f"{ESTABLISHED} && rendezvip status | grep -E 'edge-c +(stopped|down)'")
    upgrade_refuses_without_quorum(rollout)
    install_refuses_without_quorum(rollout)
    uninstall_refuses_without_quorum(rollout)
    reboot_refuses_without_quorum(rollout)
    rollout.hosts["edge-c"].run("systemctl start rendezvip")
    silent_daemon_is_not_stopped(rollout)
    rotation_refuses_to_lock_out(rollout)


def refused(rollout, playbook: str, options: str, reason: str):
    """The play fails for this reason, and neither stops nor drains a node."""
    before = rollout.processes()
    command = f"ansible-playbook -i inventory.yml rendezvip.rendezvip.{playbook} -e node_stop_wait_seconds=1 {options}"
    output = rollout.tutorial.type(command, succeeds=False)
    assert re.search(f"^fatal: .*{reason}", output, re.MULTILINE), output[-6000:]
    assert "Drain the node" not in output and rollout.processes() == before, output[-6000:]


def play_stops_at_harmed_host(rollout):
    """A wrong `node_allow` costs one standby, also in a second run. The other hosts keep their files."""
    def others():
        return [rollout.hosts[name].run("cat /etc/rendezvip/node.yaml; systemctl show -p MainPID rendezvip") for name in ("edge-b", "edge-c")]

    install = rollout.tutorial.commands(3)[0]
    before = others()
    prefixes = ("prefixes: [10.98.0.0/16]", "may no longer serve")
    for allow, reason in (prefixes, prefixes, ("interfaces: [eth7]", "has lost its interface")):
        output = rollout.tutorial.type(f"{install} -e '{{node_allow: {{{allow}}}, node_settle_seconds: 10}}'", succeeds=False)
        assert re.search(f"^fatal: .*edge-a is worse off.*{reason}.*To go back", output, re.MULTILINE), output[-6000:]
        assert others() == before
    assert "Did you mean" not in rollout.tutorial.type(install)


def playbooks_refuse_other_versions(rollout):
    """A second operator's inventory names an older package."""
    before = rollout.versions()
    variables = rollout.work / "host_vars" / "edge-b.yml"
    original = variables.read_text()
    variables.write_text(f"{original}node_package_src: {package.older(rollout.folder)}\n")
    for playbook in ("install", "upgrade"):
        refused(rollout, playbook, "--limit edge-b", "would downgrade the host from .* to 0.0.10")
    variables.write_text(original)
    refused(rollout, "install", "--limit edge-b -e node_version=0.0.10", "pins the nodes to 0.0.10")
    assert rollout.versions() == before


def install_refuses_unreadable_repository(rollout):
    """`ssh-keyscan` found no key of the git server."""
    one = rollout.hosts["edge-b"]
    one.run("mv /etc/rendezvip/known_hosts /srv")
    refused(rollout, "install", "--limit edge-b -e node_known_hosts=", "RV04.*known_hosts")
    one.run("mv /srv/known_hosts /etc/rendezvip")


def upgrade_refuses_without_quorum(rollout):
    other = next((rollout.work / "files").glob("rendezvip-[no]*.deb"))
    refused(rollout, "upgrade", f"--limit edge-a,edge-b -e node_package_src={other}", NO_QUORUM)


def install_refuses_without_quorum(rollout):
    """The new configuration names a port on which the running daemon does not listen."""
    refused(rollout, "install", "--limit edge-b -e node_http=127.0.0.1:9748", NO_QUORUM)


def uninstall_refuses_without_quorum(rollout):
    refused(rollout, "uninstall", "--limit edge-a", NO_QUORUM)


def reboot_refuses_without_quorum(rollout):
    refused(rollout, "reboot", "--limit edge-a", NO_QUORUM)


def silent_daemon_is_not_stopped(rollout):
    """Without the copy of its configuration, the play does not find the daemon of edge-b."""
    one = rollout.hosts["edge-b"]
    one.run("mv /run/rendezvip/node.yaml /srv")
    refused(rollout, "uninstall", "--limit edge-b", "RV0605")
    one.run("mv /srv/node.yaml /etc/rendezvip")


def rotation_refuses_to_lock_out(rollout):
    refused(rollout, "rotate_key", "--limit edge-a,edge-b", "would lock them out: edge-c")
