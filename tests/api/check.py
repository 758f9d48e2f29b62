#!/usr/bin/env python3
"""Fails if a program that uses the library crates of the last release would no longer compile, or if an item is public by accident.

    tests/api/check.py             compares the crates with released.txt and added.txt
    tests/api/check.py --record    does so too, then makes the present crates the release
"""

import argparse
import re
import sys
from collections.abc import Iterator
from pathlib import Path

from rustdoc import document
from surface import Item, Surface

HEADER = "# The public items of the last release, without the prefix `rendezvip_`. Only `tests/api/check.py --record` writes this file.\n"
ADDED_HEADER = "# Public items that users need, and that are not released yet. `tests/api/check.py` prints the line for each.\n"


def lines(file: Path) -> list[str]:
    return [line for line in file.read_text().splitlines() if line and not line.startswith("#")] if file.exists() else []


def read(file: Path) -> dict[str, Item]:
    """Reads what `write` wrote: a line with an item's kind and paths, then its facts, indented."""
    items: dict[str, Item] = {}
    item = Item()
    for line in lines(file):
        if line.startswith("\timpls "):
            item.facts.update(f"impl {name}" for name in line.split()[1:])
        elif line.startswith("\t"):
            item.facts.add(line[1:])
        else:
            kind, *paths = line.split()
            item = items[f"{kind} {paths[0]}"] = Item(set(paths))
    return items


def write(file: Path, present: dict[str, Item], released: dict[str, Item]) -> None:
    """Records all that is not hidden. An item that was released stays, even if it is hidden now."""
    text = [HEADER]
    for key in sorted(present, key=lambda key: key.split()[::-1]):
        item, before = present[key], released.get(key, Item())
        paths = item.paths - (item.hidden - before.paths)
        if not paths:
            continue
        facts = {fact for fact in item.facts if fact not in item.hidden or fact in before.facts or is_fixed_part(item, fact)}
        traits = sorted(fact for fact in facts if re.fullmatch(r"impl \S+", fact))
        text.append(" ".join([key, *sorted(paths - {key.split()[1]})]) + "\n")
        text += [f"\t{fact}\n" for fact in sorted(facts.difference(traits))]
        if traits:
            text.append(f"\timpls {' '.join(fact.split()[1] for fact in traits)}\n")
    file.write_text("".join(text))


def is_fixed_part(item: Item, fact: str) -> bool:
    """Tells whether a fact is a field of an exhaustive struct, or a variant of an exhaustive enum."""
    return re.match(r"field \w+:|variant ", fact) is not None and any(other.startswith("exhaustive") for other in item.facts)


def subject(fact: str) -> str:
    """Returns the start of a fact, such as `fn step`, which stays if a signature changes."""
    return fact if fact.startswith(("impl", "const fn")) else re.split(r"[^\w .]| in impl", fact)[0].strip()


def by_path(items: dict[str, Item]) -> dict[str, Item]:
    return {f"{key.split()[0]} {path}": item for key, item in items.items() for path in item.paths}


def changes(old: Item, new: Item) -> Iterator[str]:
    gained = new.facts - old.facts
    # A trait may gain a default for one of its members.
    for fact in sorted(fact for fact in old.facts - new.facts if not fact.startswith("requires ")):
        successors = sorted(other for other in gained if subject(other) == subject(fact))
        gained = gained.difference(successors)
        yield f"`{fact}` is now `{successors[0]}`" if successors else f"lost `{fact}`"
    for fact in sorted(gained):
        if is_fixed_part(old, fact):
            yield f"is exhaustive, but gained `{fact}`"
        elif fact.startswith(("requires ", "generics ")):
            yield f"gained `{fact}`"


def breaks(released: dict[str, Item], present: dict[str, Item]) -> Iterator[str]:
    found = by_path(present)
    for key, old in released.items():
        problems: set[str] = set()
        for path in sorted(f"{key.split()[0]} {path}" for path in old.paths):
            if path in found:
                problems.update(changes(old, found[path]))
            # A type without a path goes only with a signature that had it.
            elif " _::" not in path:
                yield f"{path}: is gone"
        yield from (f"{key}: {problem}" for problem in sorted(problems))


def additions(released: dict[str, Item], present: dict[str, Item]) -> Iterator[str]:
    """Yields the new items, and the new members of released items, unless they are hidden."""
    known = by_path(released)
    for key, item in present.items():
        kind, name = key.split()
        before = [known[f"{kind} {path}"] for path in item.paths if f"{kind} {path}" in known]
        if not before:
            if item.paths - item.hidden and kind != "mod" and not name.startswith("_::"):
                yield key
            continue
        subjects = {subject(fact) for old in before for fact in old.facts}
        for fact in item.facts - item.hidden:
            is_member = re.match(r"(fn|const|type|field|variant|use) (?!fn\b)\w", fact)
            # `changes` reports an exhaustive type that has grown.
            if is_member and subject(fact) not in subjects and not is_fixed_part(before[0], fact):
                yield f"{key}: {subject(fact)}"


def check(workspace: Path, lists: Path, record: bool = False) -> list[str]:
    """Returns the problems of a workspace. `lists` is the directory with released.txt and added.txt."""
    released = read(lists / "released.txt")
    present = Surface(document(workspace), released).by_key()
    problems = [f"breaks programs: {problem}" for problem in breaks(released, present)]
    if released:
        added, listed = set(additions(released, present)), set(lines(lists / "added.txt"))
        problems += [f"new and public: {line}" for line in sorted(added - listed)]
        problems += [f"in added.txt, but not new and public: {line}" for line in sorted(listed - added)]
    elif not record:
        problems.append(f"{lists / 'released.txt'} is missing or empty: restore it from git")
    if record and not problems:
        write(lists / "released.txt", present, released)
        (lists / "added.txt").write_text(ADDED_HEADER)
    return problems


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--record", action="store_true")
    here = Path(__file__).resolve().parent
    problems = check(here.parent.parent, here, parser.parse_args().record)
    if not problems:
        print(f"all {len(read(here / 'released.txt'))} released items are unchanged")
        return 0
    print(*problems, sep="\n")
    print("\nKeep a released item as it is, with #[deprecated] if nothing uses it, and put the new form beside it.\n"
          "Make a new item private or #[doc(hidden)]. If users need it, add the text after `new and public: ` to tests/api/added.txt.")
    return 1


if __name__ == "__main__":
    sys.exit(main())
