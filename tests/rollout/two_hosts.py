#!/usr/bin/env python3
"""Follows docs/install.md, docs/first-pair.md and the other guides for a pair on empty hosts with systemd.

    tests/rollout/two_hosts.py PACKAGE FOLDER [CASE...]

PACKAGE is the .deb. FOLDER keeps the Debian that the hosts boot. The cases are `pair`, `ipv6_only`,
`stops`, `three`, `new_address`, `keepalived` and `life`. Run it as root on Debian 12, with keepalived and Ansible installed.
"""

import re
import socket
import subprocess
import sys
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "support"))

import echo
from kit import debian, host, network
from kit.connections import connect, exchange
from kit.host import Host
from kit.isolation import isolate
from kit.waiting import until
from life import life
from operator_site import (
    BRIDGE,
    CLIENT,
    HOME,
    JOIN,
    MANIFESTS,
    Site,
    Step,
    await_status,
    blocks,
    enter,
)

PROCESSES = "pgrep --list-full --uid rendezvip"
host.CGROUP = "rendezvip-two-hosts"

KEEPALIVED = """vrrp_instance web {
    interface eth0
    virtual_router_id 51
    priority %d
    virtual_ipaddress {
        10.99.0.130/24
    }
    notify_master /usr/local/sbin/on-master
    notify_backup /usr/local/sbin/on-backup
}
"""


def pair(site: Site) -> None:
    lb1 = site.boot("lb1", "10.99.0.10", has_package=True)
    lb2 = site.boot("lb2", "10.99.0.11")
    for one in (lb1, lb2):
        echo.install_checked_service(one)
    start, failover, change, way_back, to_git, _ = blocks("first-pair.md")
    assert len(start) == 3
    nothing_is_overwritten(lb1, start[0][1])
    site.follow(start)
    assert site.owners("10.99.0.100") == [lb1]
    for one in (lb1, lb2):
        one.run("systemctl is-enabled rendezvip")
        modes = one.run("stat -c %a ~alice/rendezvip.join /etc/rendezvip/gossip.key")
        assert modes.split() == ["600", "600"]
    assert "rendezvip.join already exists" in enter(lb1, start[0][1], code=1)

    site.follow(failover)
    assert site.owners("10.99.0.100") == [lb2]
    site.await_owners("10.99.0.100", lb1)
    # The second failback would take three minutes.
    site.follow(failover)
    await_status(lb1, "quorum with 2 nodes")
    enter(lb1, "sudo rendezvip resume")
    site.await_owners("10.99.0.100", lb1)

    new_check_is_tried(lb1)
    site.follow(change)
    assert "differ" not in enter(lb2, "rendezvip status")
    undo(site, way_back)
    move_to_git(site, to_git)


def ipv6_only(site: Site) -> None:
    """The tutorial's start and failover, on hosts whose only IPv4 address is that of `lo`."""
    def with_ipv6(text: str) -> str:
        return re.sub(r"(fd99::\d+):$", r"[\1]:", text.replace("10.99.0.", "fd99::"))

    vip = "fd99::100"
    lb1, lb2 = site.boot("lb1", "fd99::10", has_package=True), site.boot("lb2", "fd99::11")
    for one in (lb1, lb2):
        assert not one.run("ip -4 address show scope global")
        echo.install_checked_service(one)
    start, failover = [
        [(name, with_ipv6(command), [with_ipv6(line) for line in lines]) for name, command, lines in block]
        for block in blocks("first-pair.md")[:2]
    ]
    assert len(start) == 3
    site.follow(start)
    assert site.owners(vip) == [lb1]
    site.follow(failover)
    assert site.owners(vip) == [lb2]
    with connect(None, vip, 443, 10) as connection:
        exchange(connection)
    site.await_owners(vip, lb1)
    site.discard("lb1")
    site.await_owners(vip, lb2)


def new_check_is_tried(one: Host) -> None:
    plan = "sudo rendezvip plan checked --running --fail-on risk"
    for port, code in ((22, 0), (23, 1)):
        enter(one, f"mkdir -p checked; sed s/:443/:{port}/ {MANIFESTS} >checked/manifests.yaml")
        assert "commit" not in enter(one, plan, code=1)
        enter(one, f"{plan} --try-checks", code=code)


def nothing_is_overwritten(one: Host, init: str) -> None:
    findings = enter(one, "sudo rendezvip doctor --for 100ms", code=1)
    assert "not a node yet" in findings and "gossip.key" not in findings
    config = one.path("/etc/rendezvip/node.yaml")
    example = config.read_text()
    config.write_text(example + "# edited\n")
    assert "node.yaml already exists" in enter(one, init, code=1)
    config.write_text(example)
    assert "only root" in enter(one, init.removeprefix("sudo "), code=1)
    assert "none of the nodes" in enter(one, init.replace("0.10,", "0.12,"), code=1)
    assert one.run("ls /etc/rendezvip; find ~alice -name '*.join'") == "node.yaml\n"


def undo(site: Site, steps: list[Step]) -> None:
    lb1, lb2 = site.hosts["lb1"], site.hosts["lb2"]
    (name, command, lines), restore_lb1, *restore_lb2 = steps
    site.follow([(name, command, [*lines, "restore the earlier manifests on every node"])])
    site.await_owners("10.99.0.101")
    assert "10.99.0.101" in enter(lb1, "sudo rendezvip plan draft --running --detailed-exitcode", code=2)
    site.follow([restore_lb1])
    await_status(lb1, "its files differ from those of lb1")
    lb2.path(MANIFESTS).write_text(lb1.path(MANIFESTS).read_text() + "# Comments do not count.\n")
    lb1.until("! rendezvip status | grep 'files differ'")
    site.follow(restore_lb2)
    for one in (lb1, lb2):
        one.until("! rendezvip status --format json | grep '\"undo\"'")
    site.await_owners("10.99.0.100", lb1)


def move_to_git(site: Site, steps: list[Step]) -> None:
    """The daemons keep running and keep their hold, and no local route of a VIP changes."""
    lb1, lb2 = nodes = [site.hosts["lb1"], site.hosts["lb2"]]
    git = site.boot_git()

    def commit(command: str) -> None:
        git.run(f"su - git -c 'set -e; rm -rf vips; git clone -qb main /vips.git; cd vips; {command}; "
                "git -c user.name=a -c user.email=a@example.org commit -qam Edit; git push -q'")

    def traces() -> list[str]:
        # The route on `lo` from the earlier failover may expire meanwhile.
        script = "systemctl show -p MainPID rendezvip; sed -n '/local .* dev eth0/p' /run/routes"
        return [one.run(script) for one in nodes]

    for one in nodes:
        one.run("systemd-run -p Type=exec -p StandardOutput=file:/run/routes ip -4 monitor route")
    before = traces()
    enter(lb1, "sudo rendezvip rollout hold")
    site.admit_to_git(steps)
    with echo.connections(nodes, ["10.99.0.100"], 5) as connections:
        site.follow(steps[:1])
        commit("sed -i s/0.100/0.102/ manifests.yaml")
        assert "other manifests" in enter(lb2, steps[1][1], code=1)
        enter(lb1, "sudo rendezvip reconcile")
        await_status(lb1, "is held")
        commit("sed -i s/0.102/0.100/ manifests.yaml")
        site.follow(steps[1:])
        enter(lb1, "sudo rendezvip reconcile")
        tip = git.run("cat /vips.git/refs/heads/main").strip()
        await_status(lb1, tip[:7])
        enter(lb1, "sudo rendezvip rollout pass")
        for one in nodes:
            await_status(one, "runs main@", " served.\n")
        git.until("test -e /vips.git/refs/heads/rendezvip/status")
    assert not connections.lost and traces() == before, (connections.lost, traces())
    for one in nodes:
        one.until("rendezvip history | grep 'main@sha1:[0-9a-f]* runs'", seconds=30)
        one.run("! journalctl --unit rendezvip | grep damaged")

    commit("sed -i s/10.99.0.100/10.99.0.100-10.99.0.103/ manifests.yaml")
    until(lambda: site.owners("10.99.0.103"), "a commit adds a VIP", 60)
    assert traces() != before, "the monitor notices a new VIP"
    enter(lb2, "sudo systemctl restart rendezvip")
    await_status(lb2, "runs main@", "quorum with 2 nodes")


def stops(site: Site) -> None:
    """The cleanup helper outlives a stop for as long as a connection does, and no longer."""
    vip = "10.99.0.140"
    nodes = [site.boot(f"px{n + 1}", f"10.99.0.4{n}", has_package=True) for n in range(2)]
    # The tables `rendezvip-connections` stay, because the owner still asks this host about resets.
    kernel = "nft list tables | grep -E 'rendezvip($|-live)'; sysctl --all --pattern 'arp_(ignore|announce)'"
    untouched = nodes[0].run(kernel)
    enter(nodes[0], f"sudo rendezvip init --here --nodes px1=10.99.0.40,px2=10.99.0.41 --vips {vip}")
    enter(nodes[0], "scp rendezvip.join 10.99.0.41:")
    enter(nodes[1], JOIN)
    with echo.connections(nodes, [vip], 0):
        for verbs in (["stop"], ["restart"], ["restart", "stop"], ["stop", "start"]):
            for one in nodes:
                one.run("systemctl start rendezvip")
            for one in nodes:
                one.run("rendezvip may-stop --wait")
            with connect(None, vip, echo.PORT, 10) as connection:
                server = server_of(connection, nodes)
                for verb in verbs:
                    keeps_connection(server, verb, connection)
            if verbs[-1] == "stop":
                server.until(f"! {PROCESSES}")
                server.run(f"! (ip address; ip route show table all) | grep -F {vip}")
                server.until("test ! -e /sys/fs/cgroup/system.slice/rendezvip.service")
                server.run(f"ping -c 1 -w 10 {vip}")
                assert server.run(kernel) == untouched, server.run(kernel)
            else:
                server.until(f"test $({PROCESSES} | grep -c __cleanup) = 1")
            assert len(site.owners(vip)) == 1

        # `userdel` refuses a user who still has a process.
        with connect(None, vip, echo.PORT, 10) as connection:
            server = server_of(connection, nodes)
            enter(server, "sudo dpkg --purge rendezvip")
            server.run("! id rendezvip && ! pgrep rendezvip")


def server_of(connection: socket.socket, nodes: list[Host]) -> Host:
    exchange(connection)
    query = f"ss -Htn state established dst {CLIENT}:{connection.getsockname()[1]}"
    [server] = [one for one in nodes if one.run(query)]
    return server


def keeps_connection(server: Host, verb: str, connection: socket.socket) -> None:
    began = time.monotonic()
    enter(server, f"sudo systemctl {verb} rendezvip")
    seconds = time.monotonic() - began
    print(f"  took {seconds:.1f} s")
    # If systemd waited for the helper, the stop would take the unit's limit of 15 s.
    assert seconds < 10
    assert server.run("systemctl show -p Result --value rendezvip") == "success\n"
    if verb != "stop":
        await_status(server, "quorum with 2 nodes")
    # The helper counts the connections several times meanwhile.
    for _ in range(12):
        exchange(connection)
        time.sleep(0.5)
    assert server.run(PROCESSES).count("__cleanup") == 1, server.run(PROCESSES)


def three(site: Site) -> None:
    """Also: a binary outside of PATH, other host names, a taken HTTP port, and faults that `init` must notice."""
    first, second, third = [site.boot(f"host{n}", f"10.99.0.2{n}") for n in range(3)]
    first.run(f"mv /usr/local/bin/rendezvip {HOME}")
    nodes = "a=10.99.0.20,b=10.99.0.21,c=10.99.0.22"
    enter(first, f"sudo ./rendezvip init --here --nodes {nodes} --vips 10.99.0.120")
    enter(first, "scp rendezvip.join 10.99.0.21: && scp rendezvip.join 10.99.0.22:")
    second.run("systemd-run --unit squatter python3 -m http.server --bind 127.0.0.1 --directory /srv 9747")
    second.until("ss -Hltn | grep :9747")
    drop(second, "inet", "udp dport 7847")
    assert "open UDP port 7847" in enter(second, JOIN, code=1)
    second.run("nft delete table inet fault")
    assert "The cluster waits for c." in enter(second, JOIN)

    for one in (first, second, third):
        drop(one, "arp", "arp daddr ip 10.99.0.120")
    assert "10.99.0.120 does not work" in enter(third, JOIN, code=1)
    for one in (first, second, third):
        one.run("nft delete table arp fault")
    assert "3 of 3 nodes run." in enter(third, JOIN)
    owners = [one.name for one in site.owners("10.99.0.120")]
    assert len(owners) == 1, f"{owners} answer\n{first.run('journalctl --no-pager --unit rendezvip')}"

    doctor = "sudo rendezvip doctor --for 100ms"
    assert "RV0602" in enter(second, doctor, code=1)
    second.run("systemctl stop squatter")
    second.until("runuser -u alice rendezvip status")
    # Other problems of the test host may still fail `doctor`.
    assert "RV0602" not in enter(second, f"{doctor} || true")
    second.run("chown root /etc/rendezvip/gossip.key")
    assert "chown rendezvip:" in enter(second, "sudo rendezvip reload", code=1)


def new_address(site: Site) -> None:
    """The successor of a dead host has another address. An edit that waits does not reach it."""
    first, second = site.boot("one", "10.99.0.50"), site.boot("two", "10.99.0.51")
    enter(first, "sudo rendezvip init --here --nodes one=10.99.0.50,two=10.99.0.51 --vips 10.99.0.150")
    enter(first, "scp rendezvip.join 10.99.0.51:")
    enter(second, JOIN)
    invite = "sudo rendezvip init --invite two"
    enter(first, f"sudo sed -i s/0.150/0.151/ {MANIFESTS}")
    assert "does not run the files" in enter(first, invite, code=1)
    enter(first, f"sudo sed -i s/0.151/0.150/ {MANIFESTS}")

    site.discard("two")
    successor = site.boot("two", "10.99.0.52")
    enter(first, f"sudo sed -i s/0.51/0.52/ {MANIFESTS} && ln -sf /etc/hostname rendezvip.join")
    enter(first, f"{invite} && scp rendezvip.join 10.99.0.52:")
    assert first.run("cat /etc/hostname") == "one\n"
    assert "2 of 2 nodes run." in enter(successor, JOIN)


def drop(one: Host, family: str, match: str) -> None:
    chain = f"chain input {{ type filter hook input priority 0; {match} drop; }}"
    one.run(f"nft 'table {family} fault {{ {chain}; }}'")


def keepalived(site: Site) -> None:
    """The `notify` scripts control a service, which needs root."""
    vip = "10.99.0.130"
    gw1, gw2 = site.boot("gw1", "10.99.0.30"), site.boot("gw2", "10.99.0.31", has_package=True)
    for one, priority in ((gw1, 150), (gw2, 100)):
        gw1.path(f"{HOME}/{one.name}.conf").write_text(KEEPALIVED % priority)
        start_keepalived(one, KEEPALIVED % priority)
    site.await_owners(vip, gw1)
    start, handover = blocks("pair-from-keepalived.md")
    site.follow(start)
    assert site.owners(vip) == [gw1]
    gw1.run("systemctl stop shop")
    site.follow(handover)
    site.await_owners(vip, gw1)
    gw1.until("systemctl is-active shop")
    gw2.run("! systemctl is-active shop")

    hooks_follow_the_node(gw1, gw2)

    gw2.run("echo exit 3 >>/usr/local/sbin/on-master")
    doctor = "rendezvip doctor --for 1s | grep 'rendezvip-hooks-web.service has failed'"
    gw1.run(f"! {doctor}")
    enter(gw1, "sudo rendezvip drain --wait")
    gw2.until("systemctl is-active shop")
    gw1.until("! systemctl is-active shop")
    gw2.until(doctor, seconds=30)
    gw1.run("echo sleep 600 >>/usr/local/sbin/on-master")
    enter(gw1, "sudo rendezvip resume")
    enter(gw2, "sudo systemctl kill --kill-who=main --signal=KILL rendezvip")
    gw1.until("systemctl is-active shop")
    gw2.until("! systemctl is-active shop")

    # The pool leaves gw1 while its first script still runs.
    enter(gw1, "sudo rendezvip may-stop --wait && sudo rendezvip drain --wait")
    gw1.until("! systemctl is-active shop", seconds=30)


def hooks_follow_the_node(owner: Host, standby: Host) -> None:
    """`purge --all` removes the imported units, and both kinds of invitation bring them back."""
    listing = "find /etc/systemd -name '*-web.service' -exec sha256sum {} + | sort"
    units = standby.run(listing)
    for option in ("", "--from vips"):
        enter(standby, "sudo rendezvip purge --all --yes")
        assert units and not standby.run("find /etc/systemd -name '*-web.service'")
        copy, join = enter(owner, f"sudo rendezvip init --invite {option}").split("Next:\n")[1].splitlines()
        enter(owner, copy)
        enter(standby, join.split("#")[0])
        assert standby.run(listing) == units


def start_keepalived(one: Host, config: str) -> None:
    """Copies this machine's keepalived with its libraries, because the hosts reach no mirror."""
    program = "/usr/sbin/keepalived"
    libraries = re.findall(r"=> (/\S+)", subprocess.check_output(["ldd", program], text=True))
    subprocess.run(["cp", program, *libraries, one.path("/opt")], check=True)
    one.path("/etc/keepalived.conf").write_text(config)
    daemon = "env LD_LIBRARY_PATH=/opt /opt/keepalived --dont-fork --vrrp -f /etc/keepalived.conf"
    for name, command in (("keepalived", daemon), ("shop", "sleep infinity")):
        unit = f"[Service]\nExecStart={command}\n[Install]\nWantedBy=multi-user.target\n"
        one.path(f"/etc/systemd/system/{name}.service").write_text(unit)
    for name, verb in (("on-master", "restart"), ("on-backup", "stop")):
        script = one.path(f"/usr/local/sbin/{name}")
        script.write_text(f"#!/bin/sh\nsystemctl {verb} shop\n")
        script.chmod(0o700)
    one.run("systemctl enable --now keepalived")


def main() -> None:
    cases = {case.__name__: case for case in (pair, ipv6_only, stops, three, new_address, keepalived, life)}
    if len(sys.argv) < 3 or not set(sys.argv[3:]) <= set(cases):
        raise SystemExit(__doc__)
    root = debian.root_with_services(Path(sys.argv[2]).resolve(), "sudo", ["sudo"])
    site = Site(Path(sys.argv[1]).resolve(), root, isolate(afterwards=host.sweep))
    for name in sys.argv[3:] or cases:
        cases[name](site)
        site.discard(*site.hosts)
        network.ip(None, f"neighbour flush dev {BRIDGE}")
        print(f"passed: {name}")


if __name__ == "__main__":
    main()
