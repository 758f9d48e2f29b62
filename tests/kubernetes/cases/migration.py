"""Follows docs/migrate-metallb.md there and back, on real kubelets and with git over ssh."""

import contextlib
import shutil
import time
from collections.abc import Iterator
from pathlib import Path

from bed import api, client, kubelets, manual, metallb, services, workers
from bed.network import FAR, WORKERS
from bed.processes import expect, sh, start, until
from bed.services import Service
from kit import Failure
from kit.connections import Connections

PAGE = "migrate-metallb.md"


def run() -> None:
    kubelets.create()
    start_git_server()
    with metallb.installed():
        addresses = metallb.create_services()
        manual.follow(PAGE, "1. Import the configuration")
        with undisturbed(addresses):
            manual.follow(PAGE, "2. Start the nodes without pools")
            guide_stops_unready_reader()
        with undisturbed(addresses):
            manual.follow(PAGE, "3. Move a pool")
        with undisturbed(addresses) as connections:
            manual.follow(PAGE, "4. Take over the assignment")
        expect("the restart breaks no connection", not connections.lost, connections.lost)
        addresses += Service("new").create([FAR]).served()
        expect("a new Service gets free addresses", len(set(addresses)) == len(addresses))
        with undisturbed(addresses):
            manual.follow(PAGE, "Go back")


def guide_stops_unready_reader() -> None:
    """No node would serve, and the reader enters each line that would turn a part of MetalLB off."""
    for worker in WORKERS:
        workers.exclude(worker, True)
    commands = manual.read(PAGE, "3. Move a pool") + manual.read(PAGE, "4. Take over the assignment")
    for action in ("git push", "patch l2advertisement", "--replicas 0"):
        [command] = [command for command in commands if action in command]
        refusal = ""
        try:
            manual.run(command.replace("preflight", "preflight --timeout 10s"))
        except Failure as failure:
            refusal = str(failure)
        expect(f"`{action}` does not run", "ignoreExcludeLabel" in refusal, refusal)
    expect("MetalLB keeps its controller", api.get(metallb.CONTROLLER)["spec"]["replicas"] == 1)
    for worker in WORKERS:
        workers.exclude(worker, False)


@contextlib.contextmanager
def undisturbed(addresses: list[str]) -> Iterator[Connections]:
    before = services.all_addresses()
    with client.Gap(addresses, 0.1) as gap, Connections("client", addresses, 2) as connections:
        yield connections
        until("all Services are served", lambda: client.is_served(addresses))
        time.sleep(5)
    expect("each Service keeps its addresses", services.all_addresses() == before)
    print(f"Longest gap: {gap.longest_ms} ms. Broken connections: {connections.lost}")


def start_git_server() -> None:
    """An ssh server that accepts the workstation's key, and the deploy key of the manual."""
    case = Path("case").resolve()
    sh(f"""
        cd case
        mkdir -p /run/sshd
        git init --bare -b main vips.git
        ssh-keygen -t ed25519 -N '' -f host_key
        ssh-keygen -t ed25519 -N '' -f workstation
        echo "10.99.0.1 $(cat host_key.pub)" >servers
        git config --global core.sshCommand \
            'ssh -F none -i {case}/workstation -o UserKnownHostsFile={case}/servers'
    """)
    (case / "sshd_config").write_text(f"""
        ListenAddress 10.99.0.1
        HostKey {case}/host_key
        AuthorizedKeysFile {case}/workstation.pub {case}/keys/id_ed25519.pub
        AuthenticationMethods publickey
        StrictModes no
        ForceCommand git shell -c "$SSH_ORIGINAL_COMMAND"
    """)
    start("sshd", f"{shutil.which('sshd')} -D -e -f {case}/sshd_config")
