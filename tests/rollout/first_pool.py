#!/usr/bin/env python3
"""Follows docs/first-pool.md on empty hosts with systemd and ssh, does the daily work, and then starts a pair and a cluster without git.

    tests/rollout/first_pool.py PACKAGE NEWER FOLDER

PACKAGE and NEWER are two versions of the .deb. FOLDER keeps the Debian that the hosts boot. Run it as root, with
ansible-playbook in PATH.
It changes nothing outside its own namespaces: instead of the page's `apt install`, it mounts the package's files over /usr.
"""

import re
import shutil
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "support"))

import echo
from kit import debian, host, network
from kit.isolation import isolate, mount_tmpfs
from tutorial import Tutorial

PAGE = Path(__file__).resolve().parents[2] / "docs" / "first-pool.md"
BRIDGE, WORKSTATION, GIT = "segment", "10.99.0.200", "10.99.0.250"
# `tests/rollout/run` has hosts of the same names.
host.CGROUP = "rendezvip-first-pool"
INSTALL, START, RESTART = "Install the package file (dry run)", "Start the node (dry run)", "Restart the service"


def main():
    if len(sys.argv) != 4:
        raise SystemExit(__doc__)
    root = debian.root(Path(sys.argv[3]).resolve())
    site = Site(Path(sys.argv[1]), root, isolate(afterwards=host.sweep))
    hosts, git = with_git(site)
    dry_runs(site, hosts, Path(sys.argv[2]).resolve())
    daily_work(site, hosts)
    pair(site, git, Path(sys.argv[2]).resolve())
    without_git(site)


class Site:
    """A workstation with the package, and a bridge for the hosts."""

    def __init__(self, package, root, home):
        self.root = root
        self.home = home
        mount_tmpfs(home)
        network.add_bridge(BRIDGE, [f"{WORKSTATION}/24"])
        shutil.copy(package, home / "rendezvip.deb")
        (home / "hosts").write_text(f"127.0.0.1 localhost\n{GIT} git.example\n")
        (home / "ssh_config").write_text(f"IdentityFile {home}/admin\nIdentitiesOnly yes\nStrictHostKeyChecking accept-new\n"
                                         f"UserKnownHostsFile {home}/known_hosts\n")
        subprocess.run(["sh", "-ec", f"""
            dpkg-deb --extract rendezvip.deb package
            mount -t overlay overlay -o lowerdir={home}/package/usr:/usr /usr
            mount --bind hosts /etc/hosts
            ssh-keygen -q -t ed25519 -N '' -f admin
        """], cwd=home, check=True)
        self.page = Tutorial(PAGE, home, {
            "HOME": str(home), "XDG_CONFIG_HOME": "", "GIT_SSH_COMMAND": f"ssh -F {home}/ssh_config",
            "ANSIBLE_SSH_ARGS": f"-F {home}/ssh_config -o ControlMaster=auto -o ControlPersist=120s",
            "ANSIBLE_REMOTE_USER": "root", "ANSIBLE_PIPELINING": "1",
            "GIT_AUTHOR_NAME": "operator", "GIT_AUTHOR_EMAIL": "operator@rendezvip.example",
            "GIT_COMMITTER_NAME": "operator", "GIT_COMMITTER_EMAIL": "operator@rendezvip.example",
        })
        self.admin = (home / "admin.pub").read_text()

    def boot(self, addresses):
        """Starts empty hosts that accept the operator's key."""
        hosts = [host.Host(name, address, self.root, self.home / "places", BRIDGE) for name, address in addresses.items()]
        for one in hosts:
            one.booted().run(f"install -d -m 700 ~root/.ssh; echo '{self.admin}' >~root/.ssh/authorized_keys; "
                             f"echo '{GIT} git.example' >>/etc/hosts")
            echo.install_checked_service(one)
        return hosts

    def answers(self, *vips):
        """Waits for a reply from each VIP."""
        for vip in vips:
            self.page.type(f"timeout 60 sh -c 'until ping -c 1 -W 1 {vip}; do :; done'")

    def change(self, directory, command):
        """Runs a command that edits the manifests, and the commands that it prints."""
        printed = self.page.type(f"cd {directory} && rendezvip {command}")
        self.page.type(" && ".join([f"cd {directory}", *printed.split("Next:\n")[1].splitlines()]))

    def predicted(self, command):
        """The hosts that a dry run reports as changed, by task."""
        tasks = re.split(r"^(?:TASK|RUNNING HANDLER) \[(?:\S+ : )?", self.page.type(f"cd vips && {command} --check --diff"), flags=re.MULTILINE)
        found = defaultdict(set)
        for task in tasks[1:]:
            found[task.split("]")[0]].update(re.findall(r"^changed: \[(\S+)\]", task, re.MULTILINE))
        return {task: hosts for task, hosts in found.items() if hosts}


def with_git(site):
    page = site.page
    *nodes, git = site.boot({"edge-a": "10.99.0.10", "edge-b": "10.99.0.11", "edge-c": "10.99.0.12", "git": GIT})
    git.run("useradd --create-home --shell /usr/bin/git-shell git; git init -q --bare /vips.git; chown -R git: /vips.git")
    (install, init), start = page.commands(1), page.commands(2)
    assert install == "sudo apt install ./rendezvip.deb" and len([install, init, *start]) <= 6
    printed = page.type(init)
    assert printed.endswith("Next:\n" + "".join(f"  {command}\n" for command in start)), printed
    assert "ansible-galaxy" not in printed, printed
    assert git.run("ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub").split()[1] in printed, printed
    deploy = re.search(r"ssh-ed25519 \S+", printed)[0]
    git.run(f"mkdir ~git/.ssh; echo '{site.admin}{deploy}' >~git/.ssh/authorized_keys")
    hosts = {one.name: one for one in nodes}
    predicted = site.predicted(start[-1])
    assert predicted.get(INSTALL) == predicted.get(START) == set(hosts) and RESTART not in predicted, predicted
    page.type(" && ".join(start))
    site.answers(*(f"10.99.0.{last}" for last in range(100, 106)))

    page.type("sed -i '/addresses:/a\\    - 10.99.0.106' vips/pools/web.yaml")
    pull_request(page, git)
    site.answers("10.99.0.106")
    return hosts, git


def pull_request(page: Tutorial, git: host.Host) -> None:
    """Follows section 3 while the server refuses pushes to main. The server merges the branch, as a forge does."""
    git.run("printf '#!/bin/sh\\ntest $1 != refs/heads/main\\n' >/vips.git/hooks/update; chmod 755 /vips.git/hooks/update")
    *propose, update, wait = page.commands(3)
    assert "10.99.0.106" in page.type(" && ".join(["cd vips", *propose]))
    page.type("cd vips && git push origin HEAD:main", succeeds=False)
    forge = "runuser -u git -- git -C /vips.git -c user.name=forge -c user.email=forge@git.example"
    merge = git.run(f"{forge} commit-tree -p main -p add-address -m 'Merge add-address' 'add-address^{{tree}}'").strip()
    git.run(f"{forge} update-ref refs/heads/main {merge}")
    assert merge in page.type(f"cd vips && {update} && {wait} && git rev-parse HEAD")
    git.run("rm /vips.git/hooks/update")


def dry_runs(site, hosts, newer):
    """A dry run names each installation and restart, and makes none."""
    def state():
        return [one.run("systemctl show --property MainPID rendezvip; dpkg-query --show rendezvip; cat /etc/rendezvip/node.yaml")
                for one in hosts.values()]

    before = state()
    assert not (predicted := site.predicted("ansible-playbook ansible/site.yml")), predicted
    predicted = site.predicted(f"ansible-playbook rendezvip.rendezvip.upgrade -e node_package_src={newer}")
    assert predicted.get(INSTALL) == predicted.get(RESTART) == set(hosts) and START not in predicted, predicted
    for setting in ("node_http=127.0.0.1:9748", "node_unit_overrides=[Service]"):
        predicted = site.predicted(f"ansible-playbook ansible/site.yml --limit edge-b -e '{setting}'")
        assert predicted.get(RESTART) == {"edge-b"} and not {INSTALL, START} & set(predicted), predicted
    assert state() == before


def daily_work(site, hosts):
    """The commands of docs/operations.md change the addresses on the hosts."""
    has_vip = "ip -o address show dev eth0 | grep -q ' 10.99.0.102/'"
    name = next(name for name, one in hosts.items() if one.run(f"{has_vip} || echo no"))
    site.change("vips", f"move 10.99.0.102 {name}")
    hosts[name].until(has_vip)
    site.change("vips", f"node drain {name}")
    hosts[name].until("! ip -o address show dev eth0 | grep /32")
    site.answers("10.99.0.102")
    site.change("vips", f"node resume {name}")
    hosts[name].until(has_vip)
    add_and_remove(site, "vips", "edge-d", "10.99.0.13", hosts[name])


def add_and_remove(site, directory, name, address, other):
    [new] = site.boot({name: address})
    site.change(directory, f"node add {name}={address}")
    new.until("rendezvip status | grep 'quorum with 4 nodes'")
    site.change(directory, f"node remove {name}")
    other.until("rendezvip status | grep 'quorum with 3 nodes'")
    assert not (left := new.run("command -v rendezvip; ls -d /etc/rendezvip; ip -o address | grep /32", check=False)), left


def pair(site, git, newer):
    """Two hosts get the git server as their tie-breaker, and an upgrade breaks no connection."""
    hosts, vips = site.boot({"gw1": "10.99.0.31", "gw2": "10.99.0.32"}), ["10.99.0.130", "10.99.0.131"]
    git.run("git init -q --bare /pair.git; chown -R git: /pair.git")
    printed = site.page.type(f"rendezvip init pair --nodes gw1=10.99.0.31,gw2=10.99.0.32 --vips {'-'.join(vips)} "
                             "--url ssh://git@git.example/pair.git --package rendezvip.deb")
    git.run(f"echo '{re.search('ssh-ed25519 [^ ]+', printed)[0]}' >>~git/.ssh/authorized_keys")
    site.page.type(" && ".join(printed.split("Next:\n")[1].splitlines()))
    site.answers(*vips)
    upgrade = f"cd pair && ansible-playbook rendezvip.rendezvip.upgrade -e node_package_src={newer}"
    hosts[0].until("rendezvip status | grep 'either node can take over'")
    upgrade_refuses_without_tie_breaker(site, git, upgrade)
    with echo.connections(hosts, vips, 40) as connections:
        output = site.page.type(upgrade)
    print(f"the upgrade of a pair: {connections}")
    assert output.count("Drain the node") == 2 and not connections.lost, (connections.lost, output[-6000:])


def upgrade_refuses_without_tie_breaker(site, git, upgrade):
    """The server takes every push but that of a ticket."""
    git.run("printf '#!/bin/sh\\ncase $1 in *-ticket/*) exit 1; esac\\n' >/pair.git/hooks/update; chmod 755 /pair.git/hooks/update")
    output = site.page.type(f"{upgrade} -e node_stop_wait_seconds=1", succeeds=False)
    assert re.search("^fatal: .*gw2 cannot win the tie", output, re.MULTILINE) and "Drain the node" not in output, output[-6000:]
    git.run("rm /pair.git/hooks/update")


def without_git(site):
    """Also installs the binary instead of the package."""
    first, *_ = site.boot({"lb1": "10.99.0.21", "lb2": "10.99.0.22", "lb3": "10.99.0.23"})
    printed = site.page.type("rendezvip init plain --nodes lb1=10.99.0.21,lb2=10.99.0.22 --witness lb3=10.99.0.23 --vips 10.99.0.120")
    start = " && ".join(printed.split("Next:\n")[1].splitlines())
    site.page.type(start)
    site.answers("10.99.0.120")
    site.page.type(f"echo '    - 10.99.0.121' >>plain/pools/web.yaml && {start}")
    site.answers("10.99.0.121")
    add_and_remove(site, "plain", "lb4", "10.99.0.24", first)
    output = site.page.type(f"sed -i s/10.99.0.121/10.99.0.300/ plain/pools/web.yaml && {start}", succeeds=False)
    assert "PLAY" not in output and "10.99.0.300" in output, output


if __name__ == "__main__":
    main()
