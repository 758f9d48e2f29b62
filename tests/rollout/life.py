"""A pair's whole life, by the commands of docs/first-pair.md, two-hosts.md and pair-to-git.md: a case of two_hosts.py."""

import contextlib
import json
import time
from collections.abc import Iterator

import echo
from kit.host import Host
from kit.waiting import until
from limits import allow_real_time
from operator_site import HOME, JOIN, Site, Step, blocks, enter
from probes import Probes

VIPS = ["10.99.0.100", "10.99.0.101"]
ADDRESSES = {"lb1": "10.99.0.10", "lb2": "10.99.0.11", "lb3": "10.99.0.12"}
PAIR = ["lb1", "lb2"]
CONFIG = "/etc/rendezvip/node.yaml"
INVITE = "sudo rendezvip init --invite && rm rendezvip.join"
DAEMON = "/proc/$(systemctl show --property MainPID --value rendezvip)/exe"
# `doctor` exits with 1 for any problem of the test host, so the steps judge its output.
DOCTOR = "sudo /usr/bin/rendezvip doctor --for 100ms || true"


def life(site: Site) -> None:
    start, _, change, _, to_git, first_commit = blocks("first-pair.md")
    lb1 = boot(site, "lb1")
    boot(site, "lb2")
    site.follow(guide("Correct a typo"))
    printed = enter(lb1, start[0][1])
    assert f"scp rendezvip.join alice@10.99.0.11:\n  {JOIN} " in printed and "warning" not in printed
    site.follow(start[1:])
    enter(lb1, "mv rendezvip.join first.join")
    with planned(site, "change the manifests", VIPS[:1]):
        site.follow(change)

    lb2 = reinstall(site, "lb2")
    with planned(site, "replace a host, first with the outdated file"):
        enter(lb1, "scp first.join 10.99.0.11:rendezvip.join")
        assert "the join file is outdated" in enter(lb2, JOIN, code=1)
        enter(lb2, "sudo rendezvip purge --all --yes")
        site.follow(guide("Replace a host"))

    lb3 = boot(site, "lb3")
    assert "lacks" not in enter(lb1, INVITE)
    assert "rendezvip node add lb3" in enter(lb1, "sudo rendezvip init --invite lb3", code=1)
    with planned(site, "add a host", nodes=3):
        site.follow(guide("Add a host"))
    with planned(site, "remove a host"):
        site.follow(guide("Remove a host"))
    enter(lb3, "sudo rm /usr/local/bin/rendezvip && sudo userdel rendezvip")
    assert not remains(lb3), remains(lb3)
    site.discard("lb3")

    upgrade(site)
    site.boot_git()
    with planned(site, "move to git"):
        site.admit_to_git(to_git)
        site.follow(to_git + first_commit)
        until(lambda: site.owners("10.99.0.102"), "the commit adds a VIP", 90)
    reinstall(site, "lb2", has_package=True)
    with planned(site, "replace a host that follows git"):
        site.follow(guide("Replace a host"))
    custom_files_are_named(lb1)
    adopt_ansible(site)

    for name in PAIR:
        # These are the operator's downloads, which no uninstall deletes.
        enter(site.hosts[name], f"rm -f rendezvip {site.package.name}")
    with planned(site, "uninstall the first host", nodes=0):
        site.follow(guide("Uninstall"), "lb2")
    site.follow(guide("Uninstall"), "lb1")
    for name in PAIR:
        assert not remains(site.hosts[name]), remains(site.hosts[name])


def upgrade(site: Site) -> None:
    binary, package = blocks("two-hosts.md", "Upgrade")
    with planned(site, "upgrade the binary"):
        for name in PAIR:
            one = site.hosts[name]
            one.put(site.binary, HOME)
            one.run(f"echo another build >>{HOME}/rendezvip")
            site.follow(binary, name)
            one.run(f"cmp {HOME}/rendezvip {DAEMON}")
    with planned(site, "upgrade to the package"):
        for name in PAIR:
            site.hosts[name].put(site.package, HOME)
        site.follow(package, "lb1")
        lb2 = site.hosts["lb2"]
        unit = "/etc/systemd/system/rendezvip.service"
        lb2.run(f"sed -i '/^Type=/a Nice=-1' {unit}")
        invitation = enter(lb2, INVITE)
        assert unit in invitation and "/follow-pools" in invitation
        assert f"{unit} was edited" in enter(lb2, package[0][1])
        assert "although the package is installed" in enter(lb2, DOCTOR)
        enter(lb2, f"sudo rm {unit} && sudo /usr/bin/rendezvip init --here --update")
        assert "was replaced after the daemon started" in enter(lb2, DOCTOR)
        site.follow(package[1:], "lb2")
    for name in PAIR:
        site.hosts[name].run(f"test $(readlink {DAEMON}) = /usr/bin/rendezvip")
        site.hosts[name].run("test -e /etc/systemd/system/multi-user.target.wants/rendezvip.service")


def custom_files_are_named(one: Host) -> None:
    """An invitation lists a service that the pool starts, and a key with another name, but no file that it carries."""
    assert "lacks" not in enter(one, INVITE)
    key, unit = "/etc/rendezvip/status_key", "/etc/systemd/system/shop.service"
    wants = "/etc/systemd/system/rendezvip-pool@web.target.wants"
    config = one.path(CONFIG).read_text()
    one.path(CONFIG).write_text(f"{config}status: {{git: {{sshKeyFile: {key}}}}}\n")
    one.run(f"touch {key} {unit} && mkdir {wants} && ln -s {unit} {wants}")
    assert enter(one, INVITE).endswith(f":\n  {key}\n  {wants}/shop.service\n  {unit}\n")
    one.path(CONFIG).write_text(config)
    one.run(f"rm -r {key} {unit} {wants}")


def adopt_ansible(site: Site) -> None:
    """Each host listens on its own address, and has a check that looks like a template.

    Only lb1's configuration is private. At first, only lb2 has a further setting.
    """
    [steps] = blocks("pair-to-git.md", "Adopt Ansible")
    with planned(site, "change the node configuration"):
        for name in PAIR:
            one = site.hosts[name]
            enter(one, "sudo rendezvip may-stop --wait")
            with one.path(CONFIG).open("a") as config:
                config.write("checks: {app: {exec: [/bin/echo, '{{.State}}']}}\n")
                config.write(f"http: {one.address}:9747\ngossip: {{bind: '{one.address}:7847'}}\n")
            enter(one, "sudo systemctl restart rendezvip")
    site.hosts["lb1"].run(f"chgrp rendezvip {CONFIG} && chmod 640 {CONFIG}")
    site.hosts["lb2"].run(f"echo 'allow: {{interfaces: [eth0]}}' >>{CONFIG}")
    with planned(site, "adopt Ansible"):
        site.follow(steps[:-1])
        assert "node.yaml: allow." in site.workstation(steps[-1][1], code=2)
        site.hosts["lb2"].run(f"sed -i /^allow:/d {CONFIG}")
        site.follow(steps[-1:])
    for name in PAIR:
        written = site.hosts[name].path(CONFIG).read_text()
        assert written.startswith("# Ansible managed") and "{{.State}}" in written, written
        assert f"http: {ADDRESSES[name]}:9747" in written and f"bind: {ADDRESSES[name]}:7847" in written, written
    modes = [site.hosts[name].run(f"stat -c '%a %G' {CONFIG}") for name in PAIR]
    assert modes == ["640 rendezvip\n", "644 root\n"], modes
    site.workstation("git -C vips grep -F -e 'PRIVATE KEY' -e '{{.State}}' -f ~/.config/rendezvip/vips/gossip.key", code=1)


def guide(heading: str) -> list[Step]:
    [steps] = blocks("two-hosts.md", heading)
    return steps


def boot(site: Site, name: str, has_package: bool = False) -> Host:
    one = site.boot(name, ADDRESSES[name], has_package)
    allow_real_time(one)
    echo.install_checked_service(one)
    return one


def reinstall(site: Site, name: str, has_package: bool = False) -> Host:
    """The host dies, and an empty one gets its address."""
    site.discard(name)
    for vip in VIPS:
        site.await_owners(vip, site.hosts["lb1"])
    one = boot(site, name, has_package)
    # The survivor learns the new MAC address from this request.
    one.run(f"ping -c 1 -w 30 {ADDRESSES['lb1']}")
    return one


@contextlib.contextmanager
def planned(site: Site, title: str, vips: list[str] = VIPS, nodes: int = 2) -> Iterator[None]:
    """Pings the VIPs during a step, and until so many nodes are at rest. At most one probe may get lost."""
    lb1 = site.hosts["lb1"]

    def is_at_rest() -> bool:
        status = json.loads(lb1.run("rendezvip status --format json"))
        ready = [one for one in status["members"] if one["state"] == "alive" and not one.get("failbacks")]
        return (len(ready) == len(status["members"]) == len(status["view"]["voters"]) == nodes
                and all(vip["state"] == "held" for vip in status["vips"]))

    probes = Probes(vips)
    time.sleep(0.5)
    yield
    if nodes:
        # After several restarts, a failback would take minutes.
        for name in PAIR:
            site.hosts[name].run("rendezvip may-stop --wait && rendezvip resume")
        until(is_at_rest, lambda: lb1.run("rendezvip status"), 90, pause=0.5)
    time.sleep(1)
    # The probes see only a silence that has ended.
    assert all(len(site.owners(vip)) == 1 for vip in vips)
    seen = probes.stop(lambda _: []).values()
    lost = sum(one.lost for one in seen)
    print(f"== {title}: {lost} of {sum(one.sent for one in seen)} probes lost, "
          f"and {sum(one.lost_to_stalls for one in seen)} while this machine stalled")
    assert lost <= 1 and all(one.sent for one in seen), f"{seen}\n{lb1.run('rendezvip history')}"


def remains(one: Host) -> list[str]:
    """The traces of rendezvip and its VIPs on a host."""
    return [line for line in one.state() if any(word in line for word in ("rendezvip", *VIPS))]
