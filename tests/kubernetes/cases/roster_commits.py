"""From declared nodes to the roster and back, commands, and joins without the newest commit."""

import time
from pathlib import Path

from bed import api, client, machines, nodes, roster
from bed.network import FAR, WORKERS
from bed.processes import attempt, expect, kill, sh, until
from bed.services import Service
from kit.connections import Connections

from . import preflight

CLUSTER = nodes.PATIENT | {"placement": "rendezvous"}


def run() -> None:
    nodes.create({"web": nodes.WEB}, CLUSTER)
    addresses = [it for name in "abc" for it in Service(name).create([FAR]).served()]
    time.sleep(5)
    before = owners()
    with Connections("client", addresses) as connections:
        to_roster()
        undo = attempt(nodes.on(1, "undo --yes"))
        expect("an undo does not cross `nodesFrom`", "`nodesFrom`" in undo.stderr, undo)
        to_declared_nodes()
        to_roster()
    expect("no VIP has moved", owners() == before, (before, owners()))
    expect("no connection is lost", not connections.lost)

    preflight_reads_the_seats(len(addresses))
    undo_moves_vips_back()
    join_during_hold()
    join_beside_invalid_commit()
    autoscaler_removes_a_majority()
    until("all addresses are served", lambda: client.is_served(addresses))
    found_on_a_declared_past()


def found_on_a_declared_past() -> None:
    """Only the history in git tells the new node of the earlier cluster."""
    machines.destroy(*WORKERS)
    api.delete("/api/v1/nodes")
    api.delete(roster.PATH)
    sh("rm case/vips/broken.yaml; git -C case/vips.git branch -D rendezvip/status")
    nodes.push()
    machines.add(9)
    time.sleep(12)
    roster.await_ready(9, "run `rendezvip form --nodes worker-9`")
    sh(nodes.on(9, "form --nodes worker-9 --yes"))
    roster.await_seats([9])


def owners() -> dict[str, tuple[str, str]]:
    """The owner of each VIP, and since when."""
    return {vip["vip"]: (vip["actual"], vip["since"]) for vip in nodes.status()["vips"]}


def deploy() -> str:
    nodes.push()
    sh(nodes.on(1, "reconcile"))
    return sh("git -C case/vips rev-parse HEAD").strip()


def await_commit(commit: str) -> None:
    sh(nodes.on(1, f"wait --revision {commit} --served"))
    until("the commit runs", lambda: all(commit in nodes.status(it)["revision"] for it in WORKERS))


def to_roster() -> None:
    sh("rm -r case/vips/nodes")
    roster.declare(CLUSTER)
    await_commit(deploy())
    roster.await_seats(WORKERS)
    until("git has the reasons", lambda: "a declared voter" in nodes.status_file("roster.yaml"))


def to_declared_nodes() -> None:
    nodes.declare_cluster({}, CLUSTER)
    await_commit(deploy())
    until("the roster is retired", lambda: roster.read()["stage"] == "retired")
    files = "git -C case/vips.git ls-tree rendezvip/status:status"
    until("the status has no roster", lambda: "roster.yaml" not in sh(files))


def preflight_reads_the_seats(vips: int) -> None:
    for step in ("release web", "finish"):
        answer = sh(f"{preflight.PREFLIGHT} {step}")
        expect(f"`{step}` is safe", f"checked {vips} VIPs" in answer, answer)
    local = Service("local", ["IPv4"]).create([FAR], "Local")
    local.allocated()
    preflight.refuses("push web", "no pod runs on a node of the pool with a seat")
    local.set_pods([2])
    local.served()

    # Both changes would take the seat of the pod's node.
    machines.label(1, "role", "ingress")
    roster.declare(CLUSTER, {"role": "ingress"})
    preflight.refuses("push web", "worker-2: `nodesFrom` does not select the Node")
    roster.declare(CLUSTER)
    nodes.declare_pool("web", nodes.WEB | {"addresses": [*nodes.RANGES, "10.99.0.12"]})
    preflight.refuses("push web", "10.99.0.12 is the address of worker-2")
    nodes.declare_pool("web", nodes.WEB)
    api.delete(local.path)
    until("the Local Service is gone", lambda: len(owners()) == vips)


def undo_moves_vips_back() -> None:
    """Only the roster has the labels by which the pool selects."""
    for worker in (1, 2):
        machines.label(worker, "rack", f"r{worker}")
    until("the seats have the labels", lambda: roster.read()["seats"]["worker-2"]["labels"]["rack"])
    for worker in (1, 2):
        selector = {"matchLabels": {"rack": f"r{worker}"}}
        nodes.declare_pool("web", nodes.WEB | {"nodeSelector": selector})
        await_commit(deploy())
        await_only_owner(worker)
    answer = sh("rendezvip wait --repo case/vips --served")
    expect("`wait` reads the status branch", "the cluster runs" in answer, answer)
    moves = f"{len(owners())} VIPs move"
    answer = sh(nodes.on(1, "undo --yes"))
    expect("`undo` shows the moves between the seats", moves in answer, answer)
    await_only_owner(1)
    sh("git -C case/vips revert --no-commit HEAD")
    await_commit(deploy())
    nodes.declare_pool("web", nodes.WEB)
    await_commit(deploy())


def await_only_owner(worker: int) -> None:
    name = f"worker-{worker}"
    until(f"{name} has all VIPs", lambda: {owner for owner, _ in owners().values()} == {name})


def commands_without_a_seat(worker: int) -> None:
    until("the node is idle", lambda: not roster.has_quorum(worker))
    wait = f"wait --revision {nodes.status()['revision']} --timeout 1s"
    for command in (wait, "undo --yes", "diff", "why 10.99.0.100"):
        done = attempt(nodes.on(worker, command))
        is_refused = done.returncode == 1 and "on a node with a seat: worker-1" in done.stderr
        expect(f"`{command}` names the nodes to ask", is_refused, done)


def loaded_digests() -> set[str]:
    return {member["digest"] for member in nodes.status()["members"]}


def join_during_hold() -> None:
    first = nodes.status()["digest"]
    nodes.declare_pool("more", {"addresses": ["10.99.0.130"], "services": {}})
    await_commit(deploy())
    second = nodes.status()["digest"]
    sh(nodes.on(1, "rollout hold"))
    nodes.declare_pool("most", {"addresses": ["10.99.0.131"], "services": {}})
    deploy()
    machines.add(5)
    roster.await_seats([1, 2, 3, 5])
    until("the new node obeys the hold", lambda: loaded_digests() == {second})
    expect("a join does not change the digest", nodes.status(5)["digest"] == second)
    sh(nodes.on(1, "undo --yes"))
    until("an undo crosses the join", lambda: nodes.status(5)["digest"] == first)
    sh("rm case/vips/pools/mo*.yaml")
    commit = deploy()
    until("the revert has arrived", lambda: commit in nodes.status()["attemptedRevision"])
    sh(nodes.on(1, "rollout pass"))
    await_commit(commit)


def join_beside_invalid_commit() -> None:
    Path("case/vips/broken.yaml").write_text("kind: [VipPool")
    deploy()
    sh("ssh-keygen -q -t ed25519 -N '' -f case/signer; echo \"* $(cat case/signer.pub)\" >case/signers")
    here = Path("case").resolve()
    verify = {"mode": "head", "allowedSignersFile": f"{here}/signers"}
    machines.create(8, source={"git": {"url": f"{here}/vips.git", "verify": verify}})
    nodes.start_daemon(8)
    machines.add(6, 7)
    roster.await_seats([1, 2, 3, 5, 6, 7])
    note = nodes.notes(8, 8)["RosterStuck"]
    expect("a node that demands signatures waits, and says why", "signed commits" in note, note)
    kill("rendezvip-8")


def autoscaler_removes_a_majority() -> None:
    taint = {"key": "ToBeDeletedByClusterAutoscaler", "effect": "NoSchedule"}
    for worker in (5, 6, 7):
        api.patch(f"/api/v1/nodes/worker-{worker}", spec={"taints": [taint]})
    roster.await_seats(WORKERS)
    machines.destroy(6, 7)
    commands_without_a_seat(5)
    machines.destroy(5)
    Service("after").create([FAR]).served()
    print(sh(nodes.on(1, "status")))
