"""Clusters in the states that the page must explain: the JSON of `/status`, `/history` and `/why`."""

from datetime import UTC, datetime, timedelta

NOW = datetime(2026, 12, 21, 3, 48, tzinfo=UTC)
NODES = ("edge-a", "edge-b", "edge-c")
REVISION = "main@sha1:" + "4f1c2a9" * 5 + "4f1c2"
# The bound that a node gives for a move without any outage, in milliseconds.
MARGIN = 15


def ago(**span):
    return (NOW - timedelta(**span)).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def vip(address, pool, owner, **more):
    return {"vip": address, "pool": pool, "planned": owner, "desired": owner, "actual": owner,
            "state": "held", "since": ago(days=3), "note": None} | more


def member(name, **more):
    return {"node": name, "state": "alive", "since": ago(days=3), "version": "0.1.0", "revision": REVISION, "attemptedRevision": REVISION,
            "digest": None, "note": None} | more


def conditions(**bad):
    """Ready, Reconciling and Stalled; `bad` has status, reason and message of those that differ."""
    fine = {"Ready": ("True", "Running"), "Reconciling": ("False", "UpToDate"), "Stalled": ("False", "NotStalled")}
    rows = {kind: (*values, f"{REVISION} runs") for kind, values in fine.items()} | bad
    return [{"type": kind, "status": status, "reason": reason, "message": message, "lastTransitionTime": ago(days=3)}
            for kind, (status, reason, message) in rows.items()]


def status(vips, members=None, *, node="edge-b", missing=(), established=True, **bad):
    members = members or [member(name) for name in NODES]
    return {"node": node, "cluster": "lab", "revision": REVISION, "attemptedRevision": REVISION, "digest": None, "time": ago(),
            "view": {"number": 41, "phase": 0, "established": established, "members": [it["node"] + "@1" for it in members], "missing": list(missing)},
            "members": members, "vips": vips, "conditions": conditions(**bad)}


def web(owners=NODES):
    """Twelve VIPs and one of another pool."""
    pool = [vip(f"10.99.0.{100 + number}", "web", owners[number % len(owners)]) for number in range(12)]
    return [vip("fd99::100", "db", owners[0]), *pool]


def event(kind, incident, message, level="incident", **more):
    return {"kind": kind, "level": level, "incident": incident, "message": message} | more


def moved(time, incident, source, to, vips, silence, level="incident", pool="web"):
    first = vips[0] if len(vips) == 1 else f"{len(vips)} VIPs of {pool} ({vips[0]} and {len(vips) - 1} more)"
    outage = "no outage" if silence == MARGIN else f"nobody answered for at most {silence} ms"
    return event("moved", incident, f"{to} took {first} from {source}: {outage}", level, time=time, node=to,
                 pool=pool, count=len(vips), vips=vips[:8], to=to, unanswered_ms=silence, reason=f"{source} is dead" if level == "incident" else "failback to the preferred node", **{"from": source})


WEB = [f"10.99.0.{last}" for last in range(100, 112)]


def night():
    """A node that died and returned, a refused commit, and a drain: all over."""
    return [
        event("activated", "a1", "main@4f1c2a9 runs", "notice", time=ago(hours=9, minutes=46), revision="main@" + "4f1c2a9" * 5 + "4f1c2"),
        event("died", "d1", "edge-a went down: it sends no heartbeats", time=ago(hours=4, minutes=34), node="edge-a", reason="it sends no heartbeats"),
        moved(ago(hours=4, minutes=33, seconds=59.7), "d1", "edge-a", "edge-b", WEB[0:12:6], 259),
        moved(ago(hours=4, minutes=33, seconds=59.7), "d1", "edge-a", "edge-c", WEB[3:12:6], 262),
        moved(ago(hours=4, minutes=33, seconds=59.7), "d1", "edge-a", "edge-b", ["fd99::100"], 268, pool="db"),
        event("joined", "j1", "edge-a is a member again, after 74 min", "notice", time=ago(hours=3, minutes=20), node="edge-a"),
        moved(ago(hours=3, minutes=19), "j1", "edge-b", "edge-a", WEB[0:12:6], 21, "notice"),
        moved(ago(hours=3, minutes=19), "j1", "edge-c", "edge-a", WEB[3:12:6], 21, "notice"),
        moved(ago(hours=3, minutes=19), "j1", "edge-b", "edge-a", ["fd99::100"], 18, "notice", pool="db"),
        event("refused", "r1", "main@9a0b1c2 is refused: pools/web.yaml:7:14: error[RV0214]: 10.99.0.300 is no IP address", time=ago(hours=2), node="edge-b",
              revision="main@" + "9a0b1c2" * 5 + "9a0b1", reason="pools/web.yaml:7:14"),
        event("drained", "n1", "edge-c is drained", "notice", time=ago(hours=1, minutes=30), node="edge-c"),
        moved(ago(hours=1, minutes=30), "n1", "edge-c", "edge-a", WEB[2:12:3], MARGIN, "notice"),
        event("resumed", "n2", "edge-c takes VIPs again, after 40 min", "notice", time=ago(minutes=50), node="edge-c"),
        moved(ago(minutes=50), "n2", "edge-a", "edge-c", WEB[2:12:3], 11, "notice"),
    ]


def dead():
    """edge-a went down four minutes ago, and the others serve its VIPs."""
    members = [member("edge-a", state="dead", since=ago(minutes=4), version=None, revision=None), member("edge-b"), member("edge-c")]
    vips = web()
    mine = [it for it in vips if it["actual"] == "edge-a"]
    for number, it in enumerate(mine):
        it["desired"] = it["actual"] = NODES[1 + number % 2]
        it["since"] = ago(minutes=4)
        it["because"] = "edge-a is down"
    taken = {name: [it["vip"] for it in mine if it["actual"] == name and it["pool"] == "web"] for name in NODES}
    events = [event("died", "d2", "edge-a went down: it sends no heartbeats", time=ago(minutes=4), node="edge-a"),
              moved(ago(minutes=3, seconds=59.8), "d2", "edge-a", "edge-b", taken["edge-b"], 162),
              moved(ago(minutes=3, seconds=59.8), "d2", "edge-a", "edge-c", taken["edge-c"], 158),
              moved(ago(minutes=3, seconds=59.8), "d2", "edge-a", "edge-b", ["fd99::100"], 163, pool="db")]
    return status(vips, members, missing=["edge-a"]), night() + events


def lone():
    """edge-b hears nobody, and stops."""
    members = [member("edge-a", state="suspect", since=ago(minutes=7)), member("edge-b"), member("edge-c", state="suspect", since=ago(minutes=7))]
    vips = [it | {"desired": None, "actual": None, "state": "unowned", "since": ago(minutes=7)} for it in web()]
    message = "this node reaches 1 of 3 nodes, itself included, which is no quorum: it takes over no VIP"
    events = [event("lapsed", "m1", "edge-b dropped out of the cluster: it stalled or reached no quorum; 4 VIPs stopped", time=ago(minutes=7), node="edge-b"),
              event("no_majority", "m1", "edge-b has no quorum: 1 of 3 nodes, itself included", time=ago(minutes=6, seconds=59), node="edge-b")]
    return status(vips, members, missing=["edge-a", "edge-c"], established=False, Ready=("False", "NoQuorum", message)), night() + events


def many():
    """10,000 VIPs on fourteen nodes, one of which died; three VIPs have no owner, and another host claims one."""
    names = [f"rack{number // 4 + 1}-edge-{number + 1:02}" for number in range(14)]
    victim, others = names[5], [name for name in names if name != names[5]]
    vips = [vip(f"10.{100 + number // 2500}.{number % 2500 // 250}.{number % 250 + 1}", f"pool-{number // 2500 + 1}", names[number % 14]) for number in range(10_000)]
    events = [event("died", "d3", f"{victim} went down: it sends no heartbeats", time=ago(minutes=9), node=victim)]
    mine = [it for it in vips if it["actual"] == victim]
    for number, it in enumerate(mine):
        it |= {"desired": others[number % 13], "actual": others[number % 13], "since": ago(minutes=9)}
    for pool in sorted({it["pool"] for it in mine}):
        for name in others:
            taken = [it["vip"] for it in mine if it["actual"] == name and it["pool"] == pool]
            if taken:
                events.append(moved(ago(minutes=8, seconds=59.8), "d3", victim, name, taken, 188, pool=pool))
    for it in vips[7000:7003]:
        events.append(event("unserved", "u1", f"no node serves {it['vip']} of {it['pool']}: no node is eligible", time=ago(minutes=2), pool=it["pool"], count=1, vips=[it["vip"]], **{"from": it["actual"]}))
        it |= {"desired": None, "actual": None, "state": "unowned", "since": ago(minutes=2)}
    events.append(event("claimed", "f1", f"a foreign host claims {vips[42]['vip']} of pool-1: 52:54:00:ab:cd:ef claims it on eth0", time=ago(minutes=1), pool="pool-1", count=1, vips=[vips[42]["vip"]]))
    vips[42] |= {"state": "conflict", "note": {"reason": "ForeignClaim", "message": "52:54:00:ab:cd:ef claims it on eth0"}}
    members = [member(name) | ({"state": "dead", "since": ago(minutes=9)} if name == victim else {}) for name in names]
    return status(vips, members, node=names[0], missing=[victim]), events


def large() -> tuple[dict, list]:
    """Each of three nodes has more VIPs than its card shows."""
    return status([vip(f"10.99.0.{100 + number}", "web", NODES[number % 3]) for number in range(150)]), []


def hostile():
    """Markup in every text that comes from git, from other nodes or from the network."""
    markup = "<img src=x onerror='document.title=`taken over`'><b>"
    vips = web()
    vips[1] |= {"names": [markup], "note": {"reason": "Unresolved", "message": markup}}
    vips[3] |= {"planned": markup, "because": markup}
    vips[2] |= {"state": "conflict", "pool": markup, "note": {"reason": "ForeignClaim", "message": markup}}
    members = [member("edge-a", note={"reason": "Behind", "message": markup}), member("edge-b", revision=markup, version=markup), member(markup, state="dead")]
    events = [event("refused", markup, f"{markup} is refused", time=ago(minutes=3), node=markup, reason=markup), moved(ago(minutes=2), "x", markup, "edge-b", [markup], 12, pool=markup)]
    return status(vips, members, Stalled=("True", "InvalidManifests", markup)) | {
        "cluster": markup, "revision": markup, "attemptedRevision": markup + "2",
        "services": [{"name": markup, "policy": markup, "addresses": [], "problem": markup},
                     {"name": "shop/web", "policy": "Local", "addresses": ["10.99.0.100"],
                      "hasEndpoints": True}],
        "assessment": {"grade": markup, "headline": markup, "findings": [{"reason": markup, "message": markup}], "next": markup},
        "roster": {"withoutSeat": {markup: markup}},
        "usage": {markup: {"used": 1, "size": 12}},
        "pools": {"web": {"description": markup, "annotations": {markup: "javascript:alert(1)"}}}}, events


def named():
    """People wrote what the VIPs are for, and whom to call."""
    vips = web()
    vips[1]["names"] = ["shop.example.com", "www.example.com"]
    texts = {"description": "Web shop", "annotations": {"runbook": "https://wiki.example/shop", "team": "javascript:alert(1)"}}
    return status(vips) | {"pools": {"web": texts}}, night()


def refused():
    """All serve, and the newest commit is refused."""
    problem = "main@sha1:" + "9a0b1c2" * 5 + "9a0b1 is refused: pools/web.yaml:6:15: error[RV0214]: `10.99.0.104` is claimed by pool `db` too"
    return status(web(), Stalled=("True", "InvalidManifests", problem), Ready=("False", "InvalidManifests", problem)), night()


def alone():
    """One of two nodes is left. It goes on with the pool that allows it."""
    members = [member("edge-a", state="suspect", since=ago(minutes=2)), member("edge-b")]
    vips = [it | ({"note": {"reason": "ServedAlone", "message": "served alone, without quorum: two owners are possible"}} if it["pool"] == "web" else
                  {"desired": None, "actual": None, "state": "unowned", "since": ago(minutes=2)}) for it in web(["edge-b"])]
    taken = WEB[::2]
    for it in vips:
        it |= {"since": ago(minutes=1, seconds=59.6)} if it["vip"] in taken else {}
    events = [event("lapsed", "e1", "edge-b dropped out of the cluster: it stalled or reached no quorum; 1 VIP stopped", time=ago(minutes=2), node="edge-b"),
              event("no_majority", "e1", "edge-b has no quorum: 1 of 2 nodes, itself included", time=ago(minutes=1, seconds=59), node="edge-b"),
              moved(ago(minutes=1, seconds=59.6), "e1", "edge-a", "edge-b", taken, 430)]
    return status(vips, members, missing=["edge-a"], established=False, Ready=("False", "ServedAlone", "1 VIP is served without quorum")), events


def stopped():
    """One node of a pair was shut down."""
    members = [member("edge-a", state="left", since=ago(minutes=2)), member("edge-b")]
    note = {"reason": "ServedAlone", "message": "served without quorum, because other nodes are stopped"}
    vips = [it | {"note": note} for it in web(["edge-b"])]
    ready = ("False", "ServedAlone", "edge-b serves 13 VIPs without quorum; start rendezvip on edge-a")
    return status(vips, members, missing=["edge-a"], established=False, Ready=ready), []


def renumbered():
    """A pool got another range under a running Service. No VIP shows the outage."""
    return status(web(), Ready=("False", "ServiceUnserved", "no pool has the address of Service shop/web")), []


def drained():
    note = {"reason": "Drained", "message": "drained by hand"}
    vips = [it | ({"desired": "edge-a", "actual": "edge-a"} if it["actual"] == "edge-c" else {}) for it in web()]
    more = [{"reason": "HostSetting", "message": "host setting: RV0322: arp_ignore is 8 on eth0"}]
    return status(vips, [member("edge-a"), member("edge-b"), member("edge-c", note=note, moreNotes=more)]), night()[:-2]


def patched() -> tuple[dict, list]:
    """A commit was refused, and a hook failed during a drain. No client noticed either."""
    state, events = drained()
    hook = event("hook_failed", "n1", "the hook mail failed on edge-a", time=ago(hours=1, minutes=29), node="edge-a")
    return state, [*events[-3:], hook]


def fragile():
    """The service is broken on all standbys."""
    message = "if edge-a fails, no other node is ready (edge-b: check haproxy fails; edge-c: check haproxy fails)"
    return status(web()) | {"redundant": {"web": {"status": "False", "reason": "NoSuccessor", "message": message}}}, []


def new():
    """The first node of a new cluster has started."""
    members = [member("edge-a", state="dead", since=ago(seconds=9)), member("edge-b", state="dead", joining=True),
               member("edge-c", state="dead", since=ago(seconds=9))]
    waits = "main@sha1:" + "4f1c2a9" * 5 + "4f1c2 is loaded; it runs once every member has it"
    conditions = {"Ready": ("False", "NothingActivated", "nothing was activated yet"), "Reconciling": ("True", "Activating", waits)}
    return status([], members, **conditions) | {"view": None, "revision": None}, []


def idle():
    """The node has no seat."""
    state, history = new()
    ready = ("False", "NotDeclared", "edge-b has no seat in the roster: `nodesFrom` does not select its Node")
    return state | {"conditions": status([], Ready=ready)["conditions"]}, history


def stuck():
    """No roster exists yet."""
    state, history = new()
    ready = ("False", "RosterStuck", "the first roster waits for edge-c")
    return state | {"members": [], "conditions": status([], Ready=ready)["conditions"]}, history


def undeclared():
    """Twelve further hosts run with the key."""
    hosts = [{"node": f"new-{it}", "address": f"10.99.0.{it}:7847", "command": f"rendezvip node add new-{it}=10.99.0.{it}"} for it in range(20, 32)]
    return status(web()) | {"undeclared": hosts}, []


def waiting():
    """The newest commit waits for another cluster."""
    revision = "main@sha1:" + "4f1c2a9" * 5 + "4f1c2"
    staging = {"cluster": "staging", "since": ago(minutes=12)}
    rollout = {"after": ["staging"], "soakSeconds": 1800, "waiting": {"revision": revision, "for": [staging]}}
    return status(web()) | {"rollout": rollout}, []


def why(address, state):
    it = next((it for it in state["vips"] if it["vip"] == address), None)
    ranking = [{"node": name, "eligible": name != "edge-a", "reason": reason} for name, reason in
               zip(NODES, ("down, unreachable, or still joining", "second choice", "third choice"), strict=True)]
    return it and it | state.get("pools", {}).get(it["pool"], {}) | {"ranking": ranking, "moves": [], "time": ago()}


def history(query, state, events):
    found = [it for it in events if all(query.get(key) in (None, it.get(key)) for key in ("pool", "node", "level"))
             and query.get("vip", "") in ("", *it.get("vips", []))]
    outages = [it["unanswered_ms"] for it in found if it.get("unanswered_ms", MARGIN) != MARGIN]
    totals = {"incidents": len({it["incident"] for it in found if it["level"] == "incident"})}
    totals |= {"longest_unanswered_ms": max(outages)} if outages else {}
    kept = list(dict.fromkeys(it["incident"] for it in reversed(found)))[:int(query.get("incidents", len(found)))]
    shown = [it for it in found if it["incident"] in kept and query.get("limit") != "0"]
    return {"time": ago(), "node": state["node"], "omitted": len(found) - len(shown), "totals": totals, "events": shown}


def busy():
    """An outage of 15 s, and then more events than the page loads."""
    outage = [event("died", "d4", "edge-a went down: it sends no heartbeats", time=ago(hours=11), node="edge-a"),
              moved(ago(hours=10, minutes=59), "d4", "edge-a", "edge-b", WEB[:4], 15_000)]
    commits = [event("activated", f"c{minutes}", "main@4f1c2a9 runs", "notice", time=ago(minutes=minutes)) for minutes in range(600, 0, -1)]
    return status(web()), outage + commits


def teams():
    """The names and addresses of some pools begin with those of others."""
    return status([vip(f"10.99.{128 + team}.{last}", f"team-{team}", NODES[last % 3]) for team in range(1, 20) for last in range(1, 21)]), []


SAMPLES = {
    "busy": busy,
    "teams": teams,
    "rest": lambda: (status(web()), night()),
    "calm": lambda: (status(web()), []),
    "dead": dead,
    "lone": lone,
    "large": large,
    "many": many,
    "refused": refused,
    "alone": alone,
    "stopped": stopped,
    "renumbered": renumbered,
    "drained": drained,
    "patched": patched,
    "fragile": fragile,
    "new": new,
    "idle": idle,
    "stuck": stuck,
    "undeclared": undeclared,
    "waiting": waiting,
    "hostile": hostile,
    "named": named,
    # A node of an earlier version has no history.
    "old": lambda: (dead()[0], None),
}
