"""Compares the output of `rendezvip status --format json` before and after a node's restart.

Either status may come from an earlier version, which lacks some keys.
"""

from collections.abc import Callable, Iterator
from ipaddress import ip_address, ip_network
from typing import Any

Json = dict[str, Any]

# With one of these notes, a node is no full standby.
HANDICAPS = {"AddressMissing", "BackupFailed", "BackupPending", "HostDrift", "UndefinedCheck"}
MAX_NAMED = 3


def setbacks(after: Json, before: Json) -> list[str]:
    """A sentence for each way in which the node or its cluster is worse off."""
    if not before:
        return []
    return [*of_vips(before, after), *of_host(before, after), *of_pools(before, after)]


def of_vips(before: Json, after: Json) -> Iterator[str]:
    served = {row["vip"] for row in before["vips"] if row["actual"]}
    rows = [row for row in after["vips"] if row["vip"] in served]
    if stopped := [row["vip"] for row in rows if not row["actual"]]:
        yield f"No node serves {some(stopped)}."
    old = own_member(before)
    new = own_member(after)
    for holds, cause in ((is_allowed, "may no longer serve"), (is_on_link, "has lost its interface for")):
        if lost := [row["vip"] for row in rows if holds(old, row["vip"]) and not holds(new, row["vip"])]:
            yield f"The node {cause} {some(lost)}; check node_allow."


def of_host(before: Json, after: Json) -> Iterator[str]:
    new = own_member(after)
    # Some checks fail on every standby by design, and the drain has made this node one.
    failed = {check for member in before["members"] for check in member.get("failingChecks", [])}
    for check in sorted(set(new.get("failingChecks", [])) - failed):
        yield f"The check {check} fails."
    known = {note["reason"] for note in notes(own_member(before))}
    for note in notes(new):
        if note["reason"] in HANDICAPS - known:
            yield f"The node reports {note['reason']}: {note['message']}."


def of_pools(before: Json, after: Json) -> Iterator[str]:
    for pool, new in after.get("redundant", {}).items():
        if new["status"] == "False" and before.get("redundant", {}).get(pool, {}).get("status") == "True":
            yield f"Pool {pool} is no longer redundant: {new['message']}."


def own_member(status: Json) -> Json:
    return next((member for member in status["members"] if member["node"] == status["node"]), {})


def notes(member: Json) -> list[Json]:
    return [note for note in [member.get("note"), *member.get("moreNotes", [])] if note]


def is_allowed(member: Json, vip: str) -> bool:
    return "allowedPrefixes" not in member or is_within(vip, member["allowedPrefixes"])


def is_on_link(member: Json, vip: str) -> bool:
    """A node withholds an interface only until its failback, so that one counts too."""
    interfaces = [*member.get("subnets", {}).values(), *member.get("withheld", {}).values()]
    return any(is_within(vip, subnets) for subnets in interfaces)


def is_within(vip: str, networks: list[str]) -> bool:
    return any(ip_address(vip) in ip_network(network, strict=False) for network in networks)


def some(names: list[str]) -> str:
    more = f" and {len(names) - MAX_NAMED} more" if len(names) > MAX_NAMED else ""
    return ", ".join(names[:MAX_NAMED]) + more


class FilterModule:
    def filters(self) -> dict[str, Callable[..., list[str]]]:
        return {"setbacks": setbacks}
