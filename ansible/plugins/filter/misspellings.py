"""Finds variables of an inventory that were probably meant for the role."""

from collections.abc import Callable
from difflib import get_close_matches

PREFIX = "node_"


def misspellings(names: list[str], known: list[str]) -> list[str]:
    """A sentence for each unknown name that resembles a known one. Other roles use the prefix too."""
    stems = [name.removeprefix(PREFIX) for name in known]
    return [
        f"{name} has no effect. Did you mean {PREFIX}{stem}?"
        for name in sorted(set(names) - set(known))
        for stem in get_close_matches(name.removeprefix(PREFIX), stems, n=1, cutoff=0.8)
    ]


class FilterModule:
    def filters(self) -> dict[str, Callable[..., list[str]]]:
        return {"misspellings": misspellings}
