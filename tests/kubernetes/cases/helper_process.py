"""The Kubernetes process has no privileges, and Services survive its crash and kube-proxy's."""

import json
import os
import re
import signal
from pathlib import Path

from bed import client, nodes, workers
from bed.network import FAR, WORKERS
from bed.processes import expect, kill, running, sh, until
from bed.services import Service


def run() -> None:
    nodes.create({"web": nodes.WEB}, nodes.PATIENT)
    web = Service("web").create([FAR])
    addresses = web.served()
    until("an event names the owner", lambda: "nodeAssigned" in web.events())
    has_no_privileges(helper(1))
    daemon_locks_no_unused_code()
    crash(addresses)
    dead_proxy(addresses[0])

    orphan = helper(1)
    kill("rendezvip-1")
    until("the process ends with its daemon", lambda: not Path(f"/proc/{orphan}").exists())


def helper(worker: int) -> int:
    daemon = running[f"rendezvip-{worker}"].pid
    return int(sh(f"pgrep --parent {daemon} --full __kubernetes"))


def has_no_privileges(pid: int) -> None:
    status = " ".join(Path(f"/proc/{pid}/status").read_text().split())
    for field in (f"CapPrm: {0:016}", f"CapAmb: {0:016}", "NoNewPrivs: 1", "VmLck: 0 kB"):
        expect(f"the process has {field}", field in status, status)
    expect("it has no real-time priority", os.sched_getscheduler(pid) != os.SCHED_RR)


def daemon_locks_no_unused_code() -> None:
    """This needs a binary from `packaging/build`."""
    mappings = Path(f"/proc/{running['rendezvip-1'].pid}/smaps").read_text()
    code = re.findall(r"r-xp [^\n]*/rendezvip\nSize: +(\d+) .*?\nRss: +(\d+)", mappings, re.DOTALL)
    absent = sum(int(size) - int(resident) for size, resident in code)
    expect(f"the daemon leaves {absent} KiB of code on the disk", absent > 1024)


def crash(addresses: list[str]) -> None:
    with client.Silence(addresses) as silence:
        for worker in WORKERS:
            os.kill(helper(worker), signal.SIGKILL)
        Service("after-crash").create([FAR]).served()
    expect("the addresses stay announced", silence.longest_ms < 1500, silence.longest_ms)
    until("the nodes are in sync again", lambda: not has_note("ApiServer"))


def dead_proxy(address: str) -> None:
    owner = client.owner(address)
    mode = workers.current_mode()
    kill(f"proxy-{owner}")
    until("the status reports kube-proxy", lambda: has_note("KubeProxy"))
    expect("its rules still serve", client.owner(address) == owner)
    until("the address moves to a healthy node", lambda: client.owner(address) != owner)
    workers.start_proxy(owner, mode)
    until("the note ends", lambda: not has_note("KubeProxy"))


def has_note(reason: str) -> bool:
    return reason in json.dumps(nodes.status()["members"])
