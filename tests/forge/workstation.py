"""The shell of an operator, who has only the binary, git, ssh and Ansible."""

import os
import subprocess
from pathlib import Path


class Workstation:
    """An empty home directory."""

    def __init__(self, rendezvip: Path, home: Path) -> None:
        self.home = home
        (home / "bin").mkdir(parents=True)
        (home / "bin/rendezvip").symlink_to(rendezvip)
        (home / ".gitconfig").write_text("[user]\nname = Ada\nemail = ada@example.org\n")
        (home / "ssh_config").write_text(f"IdentityFile {home}/key\nIdentitiesOnly yes\nStrictHostKeyChecking accept-new\n"
                                         f"UserKnownHostsFile {home}/known_hosts\n")
        self.environment = {
            "PATH": f"{home}/bin:{os.environ['PATH']}", "HOME": str(home), "LC_ALL": "C.UTF-8",
            "GIT_SSH_COMMAND": f"ssh -F {home}/ssh_config",
            "ANSIBLE_SSH_ARGS": f"-F {home}/ssh_config -o ControlMaster=auto -o ControlPersist=120s",
            "ANSIBLE_REMOTE_USER": "root", "ANSIBLE_PIPELINING": "1", "ANSIBLE_TIMEOUT": "60",
        }

    def type(self, script: str, succeeds: bool = True) -> str:
        """Runs commands in the home directory, and returns their output."""
        done = subprocess.run(["bash", "-ec", script], cwd=self.home, env=self.environment, stdin=subprocess.DEVNULL,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
        with (self.home / "shell.log").open("a") as log:
            log.write(f"$ {script}\n{done.stdout}")
        assert (done.returncode == 0) is succeeds, f"`{script}` ended with {done.returncode}:\n{done.stdout[-6000:]}"
        return done.stdout


def next_steps(printed: str) -> str:
    """The commands at the end of the output of `init`."""
    return printed.split("Next:\n")[1]
