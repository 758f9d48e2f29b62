"""Runs the commands of the manual, as its reader does."""

import re
from pathlib import Path

from kit import Failure

from . import metallb
from .nodes import CHART
from .processes import TOP, sh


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


def run(command: str) -> None:
    print(f"$ {command}")
    case = Path("case").resolve()
    directory = case / "working-directory"
    if not directory.exists():
        directory.write_text(str(case))
    command = command.replace("ssh://git@git.lan/", f"ssh://root@10.99.0.1{case}/")
    command = command.replace("git.lan", "10.99.0.1")
    sh(f"""
        set -o pipefail
        CHART={CHART}
        IMAGE=localhost/rendezvip:$(rendezvip --version | cut -d ' ' -f 2)
        cd "$(cat {directory})"
        {command}
        test $? = 0  # `set -e` ignores a failure before `&&`.
        pwd >{directory}
    """)
    if "scale deployment" in command:
        metallb.follow_deployment()
