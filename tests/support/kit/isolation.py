"""Runs a test in namespaces of its own. Its processes, networks and mounts end with them."""

import os
import subprocess
import sys
import tempfile
from collections.abc import Callable, Mapping
from pathlib import Path

from .network import ip

UNSHARE = ["unshare", "--net", "--ipc", "--pid", "--fork", "--kill-child", "--mount-proc"]
DIRECTORY_VARIABLE = "ISOLATED_TEST_DIRECTORY"


def isolate(afterwards: Callable[[], None] | None = None) -> Path:
    """Continues this script in new namespaces, and returns an empty directory on disk.

    The script starts again, so the code before this call runs twice. The first process waits,
    calls `afterwards`, and exits with the status of the second one.
    """
    if DIRECTORY_VARIABLE in os.environ:
        prepare()
        return Path(os.environ[DIRECTORY_VARIABLE])
    # A node's state must not be on a tmpfs, which /tmp often is.
    with tempfile.TemporaryDirectory(dir="/var/tmp") as directory:
        status = run_again(os.environ | {DIRECTORY_VARIABLE: directory})
    if afterwards:
        afterwards()
    sys.exit(status)


def run_again(environment: Mapping[str, str]) -> int:
    """Runs this script in new namespaces, and returns its status. It must call `prepare` there."""
    if os.geteuid() != 0:
        raise SystemExit("this test creates namespaces and mounts file systems: run it as root")
    # The shell is process 1, and reaps orphans.
    script = ["bash", "-c", '"$@"; exit', "bash", sys.executable, "-B", "-u", *sys.argv]
    command = ["setpriv", "--pdeathsig=KILL", *UNSHARE, *script]
    done = subprocess.run(command, env=environment, stdin=subprocess.DEVNULL, check=False)
    return done.returncode


def prepare() -> None:
    """Gives new namespaces a loopback, and an empty /run, where `ip netns` keeps its names."""
    mount_tmpfs(Path("/run"))
    ip(None, "link set lo up")
    # No proxy can be reached from here.
    for name in list(os.environ):
        if name.lower().endswith("_proxy"):
            del os.environ[name]


def mount_tmpfs(directory: Path) -> None:
    subprocess.run(["mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", directory], check=True)
