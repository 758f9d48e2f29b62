"""From empty hosts and an empty Gitea to a served VIP, with only the files that `init` wrote and the commands that it printed."""

import os
import re
import signal
import sys
from pathlib import Path

import gitea
import node
import pages
from load import until
from stories import answers, dns, says
from team import NODES, Team
from workstation import Workstation, next_steps

sys.path.append(str(Path(__file__).resolve().parents[1] / "rollout"))
import host

host.CGROUP = "rendezvip-forge"
ONLY_TCP = """nft 'add table inet closed; add chain inet closed input { type filter hook input priority 0; policy drop; };
    add rule inet closed input meta l4proto tcp accept'"""


def from_init(team: Team) -> None:
    """The runner and the hosts have never seen rendezvip."""
    shell = Workstation(team.forge.rendezvip, team.home)
    key = gitea.ssh_key(team.home / "key")
    team.forge.owner.call("POST", "/user/keys", title=team.home.name, key=key)
    team.forge.owner.call("POST", "/user/repos", name=team.home.name, private=True, default_branch="main")
    team.forge.runner.without_binary.add(team.name)
    hosts = boot(team, key)
    try:
        create_cluster(team, shell)
        follow_status_link(team)
        upgrade_refuses_unused_package(shell)
        share_keys(team, shell)
        add_vip(team, hosts[0])
        install_refuses_isolated_node(shell, hosts[2])
    finally:
        for one in hosts:
            os.kill(one.pid, signal.SIGKILL)


def boot(team: Team, key: str) -> list[host.Host]:
    node.segment(team.net)
    hosts = [host.Host(name, team.ip(last), team.forge.debian, team.home / "hosts", f"segment{team.net}") for name, last in NODES.items()]
    for one in hosts:
        one.booted().run(f"ip route add default via {team.ip(1)}; install -d -m 700 ~root/.ssh; echo '{key}' >~root/.ssh/authorized_keys")
    return hosts


def play(shell: Workstation, command: str) -> str:
    """Runs a playbook, and again if the other stories kept Gitea too busy for a node's time limit."""
    for _ in range(3):
        try:
            return shell.type(command)
        except AssertionError as error:
            if "did not answer within" not in str(error):
                raise
            print("Gitea did not answer a node in time; the playbook runs again")
    return shell.type(command)


def create_cluster(team: Team, shell: Workstation) -> None:
    nodes = ",".join(f"{name}={team.ip(last)}" for name, last in NODES.items())
    printed = shell.type(f"rendezvip init clone --cluster prod --nodes {nodes} --vips {team.ip(50)} --url {team.ssh_url} --forge gitea")
    team.call("POST", "/keys", title="nodes", key=re.findall(r"ssh-ed25519 \S+", printed)[0], read_only=False)
    change_directory, *git_steps, playbook = next_steps(printed).splitlines()
    shell.type("\n".join([change_directory, *git_steps]))
    says(play(shell, f"{change_directory}; {playbook}"), *(f"{name} joined, " for name in NODES), " of 1 VIPs served")
    until(lambda: answers(team.ip(50)), "the VIP answers")
    checks = re.findall(r"require the check `(.*)`", printed)
    team.call("POST", "/branch_protections", rule_name="main", enable_push=False, enable_status_check=True, status_check_contexts=checks)
    # `Team` has no ssh key.
    team.git("remote", "set-url", "origin", team.url(team.forge.owner))
    team.until_settled(team.git("rev-parse", "HEAD"))


def add_vip(team: Team, one: host.Host) -> None:
    pull = team.propose("Add a VIP for DNS", {"pools/dns.yaml": dns(team)})
    says(pull.plan("success"), "1 VIP is added")
    says(pull.job(pull.head, "pull_request").log, "fetched the binary from refs/rendezvip/")
    pull.merge()
    # The nodes would notice the commit at their next poll.
    one.run("rendezvip reconcile", check=False)
    until(lambda: answers(team.ip(120)), "the new VIP answers")
    until(lambda: pull.comment("report"), "the report begins")


def follow_status_link(team: Team) -> None:
    front_page = f"{gitea.URL}/{team.name}"
    with pages.signed_in(team.forge.owner) as browser:
        browser.open(front_page)
        link = browser.run("return document.querySelector('#readme .markup p a').href")
        browser.open(link)
        says(browser.run("return document.body.innerText"), "prod: ", team.ip(50))


def upgrade_refuses_unused_package(shell: Workstation) -> None:
    output = shell.type("cd clone; ansible-playbook rendezvip.rendezvip.upgrade -e node_package_src=new.deb", succeeds=False)
    says(output, "the package would not be installed")


def share_keys(team: Team, shell: Workstation) -> None:
    """Encrypts the keys as the README says. The next play has to read them."""
    team.secret("password", "a long password")
    shell.environment["ANSIBLE_VAULT_PASSWORD_FILE"] = str(team.home / "password")
    [command] = re.findall(r"ansible-vault .*", (team.clone / "README.md").read_text())
    says(shell.type(f"cd .config/rendezvip/prod; {command}; cat gossip.key"), "$ANSIBLE_VAULT")


def install_refuses_isolated_node(shell: Workstation, one: host.Host) -> None:
    """A new host has a firewall that drops the heartbeats."""
    one.run(f"systemctl stop rendezvip; rm -r /var/lib/rendezvip; {ONLY_TCP}")
    options = "-e node_settle_seconds=1 -e node_check_source=false"
    output = shell.type(f"cd clone; ansible-playbook ansible/site.yml --limit {one.name} {options}", succeeds=False)
    says(output, f"{one.name} has not joined its cluster", "UDP port 7847")
