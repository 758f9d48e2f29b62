"""Runs the commands of the manual, as its reader does."""

import re
from functools import partial
from pathlib import Path

from kit import Failure

from . import metallb
from .nodes import CHART
from .processes import TOP, sh, until


def follow(page: str, heading: str) -> list[str]:
    """Runs and returns the indented lines of a section. `cd` lasts until the case ends."""
    commands = read(page, heading)
    for command in commands:
        run(command)
    return commands


def read(page: str, heading: str) -> list[str]:
    text = (TOP / "docs" / page).read_text()
    text = re.sub(r"```.*?```", "", text, flags=re.DOTALL)
    section = text.split(f"# {heading}\n")[1].split("\n#")[0]
    commands = re.findall(r"^    (\S.*)$", re.sub(r"\\\n +", "", section), re.MULTILINE)
    if not commands:
        raise Failure(f"{page} has no commands under `{heading}`")
    return commands


def follow_console(page: str, heading: str) -> None:
    """Runs a section's console block. A query may need several tries to print the shown lines."""
    section = (TOP / "docs" / page).read_text().split(f"# {heading}\n")[1]
    block = section.split("```console")[1].split("```")[0]
    for step in block.split("\n$ ")[1:]:
        command, *shown = step.splitlines()
        print(f"$ {command}")
        if " get " in command or command.endswith(" status"):
            until("it prints the manual's lines", partial(prints, command, shown))
        else:
            prints(command, shown)


def prints(command: str, shown: list[str]) -> bool:
    """Fails unless the output has each line. `…` stands for any text."""
    output = output_of(command)
    for line in shown:
        pattern = " +".join(map(re.escape, line.split())).replace("…", ".*")
        if not re.search(pattern, output):
            raise Failure(f"`{command}` does not print `{line}`:\n{output}")
    return True


def run(command: str) -> None:
    print(f"$ {command}")
    output_of(command)
    if "scale deployment" in command:
        metallb.follow_deployment()


def output_of(command: str) -> str:
    case = Path("case").resolve()
    directory = case / "working-directory"
    if not directory.exists():
        directory.write_text(str(case))
    command = command.replace("ssh://git@git.lan/", f"ssh://root@10.99.0.1{case}/")
    command = command.replace("git.lan", "10.99.0.1")
    return sh(f"""
        set -o pipefail
        CHART={CHART}
        IMAGE=localhost/rendezvip:$(rendezvip --version | cut -d ' ' -f 2)
        cd "$(cat {directory})"
        {command}
        test $? = 0  # `set -e` ignores a failure before `&&`.
        pwd >{directory}
    """)
