"""Empty hosts, and an operator who types the manual's commands there: with sudo, without a root login."""

import os
import re
import shlex
import shutil
import subprocess
from pathlib import Path

from kit import network
from kit.host import Host
from kit.isolation import mount_tmpfs
from kit.observer import Observer
from kit.waiting import until

DOCS = Path(__file__).resolve().parents[2] / "docs"
BRIDGE = "segment"
CLIENT = "10.99.0.200"
CLIENT_IPV6 = "fd99::200"
GIT = "10.99.0.250"
MANIFESTS = "/etc/rendezvip/manifests/manifests.yaml"
JOIN = "sudo rendezvip init --join rendezvip.join"
HOME = "/opt/alice"

# A host's name, a command, and lines of its output.
Step = tuple[str, str, list[str]]


def blocks(page: str, heading: str = "") -> list[list[Step]]:
    """The steps in each `console` block of a page, or of one of its sections."""
    text = (DOCS / page).read_text()
    if heading:
        text = text.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    found = []
    for block in re.findall(r"```console\n(.*?)```", text, re.DOTALL):
        steps: list[Step] = []
        for line in block.splitlines():
            if prompt := re.fullmatch(r"(\w+)\$ (.*)", line):
                steps.append((prompt[1], prompt[2], []))
            else:
                steps[-1][2].append(line.strip("… "))
        found.append(steps)
    return found


def enter(one: Host, command: str, code: int = 0) -> str:
    """Runs a command as a careful operator would, and returns all its output."""
    print(f"{one.name}$ {command}")
    script = shlex.quote(f"cd; umask 077; ({command}) 2>&1; test $? = {code}")
    output = one.run(f"setpriv --reuid alice --regid alice --init-groups --reset-env bash -c {script}")
    print(output, end="")
    assert "rvkey1" not in output
    return output


def shows(output: str, lines: list[str]) -> bool:
    return all(" ".join(line.split()) in " ".join(output.split()) for line in lines)


def await_status(one: Host, *lines: str) -> None:
    def status() -> str:
        return one.run("rendezvip status 2>&1", check=False)

    until(lambda: shows(status(), list(lines)), lambda: f"{lines} in\n{status()}", 60, pause=0.25)


class Site:
    """Hosts that accept the operator's ssh key. This machine is the client and the workstation."""

    def __init__(self, package: Path, root: Path, home: Path) -> None:
        self.package = package
        self.root = root
        self.home = home
        self.hosts: dict[str, Host] = {}
        self.boots = 0
        mount_tmpfs(home)
        shutil.copy(package, home)
        self.binary = home / "package/usr/bin/rendezvip"
        network.add_bridge(BRIDGE, [f"{CLIENT}/24", f"{CLIENT_IPV6}/64"])
        subprocess.run(["dpkg-deb", "--extract", package, home / "package"], check=True)
        subprocess.run(["sh", "-ec", """
            mkdir -m 700 .ssh
            ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519
            cp .ssh/id_ed25519.pub .ssh/authorized_keys
            echo StrictHostKeyChecking accept-new >.ssh/config
        """], cwd=home, check=True)
        # ssh ignores HOME, so the workstation's settings replace those of this machine.
        (home / "ssh_config").write_text(
            f"User alice\nIdentityFile {home}/.ssh/id_ed25519\nIdentitiesOnly yes\nStrictHostKeyChecking accept-new\n"
            f"UserKnownHostsFile {home}/known_hosts\nHost git.example\nHostName {GIT}\n")
        subprocess.run(["mount", "--bind", home / "ssh_config", "/etc/ssh/ssh_config"], check=True)
        (home / ".gitconfig").write_text("[user]\nname = alice\nemail = alice@example.org\n")

    def boot(self, name: str, address: str, has_package: bool = False) -> Host:
        """Starts a host with the package, or else with only the binary."""
        self.boots += 1
        one = Host(name, address, self.root, self.home / f"places/{self.boots}", BRIDGE).booted()
        one.run(f"useradd -m -d {HOME} -s /bin/bash alice; echo 'alice ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/alice")
        one.put(self.home / ".ssh", HOME)
        one.run(f"chown -R alice: {HOME}; printf '%s\\n' '{GIT} git.example' '127.0.1.1 {name}' >>/etc/hosts")
        if has_package:
            one.put(self.package, HOME)
            [install] = blocks("install.md")
            for _, command, lines in install:
                assert shows(enter(one, command), lines), lines
            one.run("systemctl is-enabled rendezvip && ! systemctl is-active rendezvip")
        else:
            one.put(self.binary, "/usr/local/bin")
        self.hosts[name] = one
        return one

    def boot_git(self) -> Host:
        """Starts a server with an empty repository, whose default branch is not `main`."""
        git = self.boot("git", GIT)
        git.run(f"useradd -m git; install -d -o git /vips.git ~git/.ssh; cp {HOME}/.ssh/authorized_keys ~git/.ssh")
        git.run("chown -R git ~git; su git -c 'git init -qb master --bare /vips.git'")
        return git

    def admit_to_git(self, steps: list[Step]) -> None:
        """Gives the server the keys that the first runs of `--to-git` print."""
        for name, command, _ in steps:
            [key] = re.findall(r"ssh-ed25519 \S+", enter(self.hosts[name], command, code=1))
            self.hosts["git"].run(f"echo '{key}' >>~git/.ssh/authorized_keys")

    def workstation(self, command: str, code: int = 0) -> str:
        print(f"workstation$ {command}")
        environment = {"HOME": str(self.home), "PATH": f"{self.binary.parent}:{os.environ['PATH']}",
                       "LC_ALL": "C.UTF-8", "ANSIBLE_PIPELINING": "1"}
        done = subprocess.run(["bash", "-c", command], cwd=self.home, env=environment, text=True, check=False,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        print(done.stdout[-2000:], end="")
        assert done.returncode == code and "rvkey1" not in done.stdout
        return done.stdout

    def follow(self, steps: list[Step], host: str = "") -> None:
        """Runs steps of the manual. `host` is the name for the prompt `host$`."""
        for prompt, command, lines in steps:
            name = host if prompt == "host" else prompt
            if name == "workstation":
                assert shows(self.workstation(command), lines), lines
            elif command.endswith("rendezvip status"):
                await_status(self.hosts[name], *lines)
            elif command == "rendezvip history":
                for line in lines:
                    self.hosts[name].until(f"{command} | grep -F '{line}'")
            else:
                assert shows(enter(self.hosts[name], command), lines), lines

    def owners(self, vip: str) -> list[Host]:
        """The hosts that answer the client's ARP request or neighbour solicitation."""
        with Observer(None, BRIDGE, [CLIENT, CLIENT_IPV6]) as observer:
            macs = {reply.mac for reply in observer.replies(vip, 1)}
        address = "/sys/class/net/eth0/address"
        return [one for one in self.hosts.values() if one.path(address).read_text().strip() in macs]

    def await_owners(self, vip: str, *owners: Host) -> None:
        names = [one.name for one in owners]
        until(lambda: self.owners(vip) == list(owners), f"{names} answer for {vip}", 90)

    def discard(self, *names: str) -> None:
        """Switches hosts off for good."""
        for name in names:
            self.hosts.pop(name).power_off()
