"""Lists the public items of a workspace, each with its paths and with the facts that a program can rely on."""

import re
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field

from rustdoc import Json
from syntax import Printer, angled, tagged

# An item's crate and its ID in that crate's JSON.
Id = tuple[str, int]
# The kinds of items that have paths.
KEYWORDS = {"module": "mod", "struct": "struct", "enum": "enum", "union": "union", "trait": "trait", "function": "fn",
            "constant": "const", "static": "static", "type_alias": "type", "macro": "macro", "variant": "variant"}
# The compiler implements these traits, but stable Rust cannot name them.
UNSTABLE_TRAITS = {"Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"}


@dataclass
class Item:
    """A public item. Its key, such as `struct engine::Engine`, has its kind and its main path."""

    paths: set[str] = field(default_factory=set)
    facts: set[str] = field(default_factory=set)
    # The paths and facts that `#[doc(hidden)]` applies to.
    hidden: set[str] = field(default_factory=set)


def is_hidden(item: Json) -> bool:
    return any(re.search(r"#\[doc\(.*\bhidden\b", str(attribute)) for attribute in item["attrs"])


class Surface:
    """The public items of some crates. Those in `released` keep their keys, wherever they are defined now."""

    def __init__(self, crates: list[Json], released: Collection[str]) -> None:
        self.crates = {crate["index"][str(crate["root"])]["name"]: crate for crate in crates}
        self.definitions = {(summary["kind"], *summary["path"]): (name, int(number)) for name, crate in self.crates.items()
                            for number, summary in crate["paths"].items() if summary["crate_id"] == 0}
        self.items: dict[Id, Item] = {}
        for name, crate in self.crates.items():
            self.visit((name, crate["root"]), name.removeprefix("rendezvip_"), hidden=False, parents=())
        self.names = {key: self.main_path(key, released) for key in self.items}
        # Types without a path, such as a public type in a private module, join the list once a signature has them.
        self.pending = list(self.items)
        self.impls = self.impls_by_owner()
        while self.pending:
            self.describe(self.pending.pop())

    def by_key(self) -> dict[str, Item]:
        return {f"{self.keyword(key)} {self.names[key]}": item for key, item in self.items.items()}

    def json(self, key: Id) -> Json:
        return self.crates[key[0]]["index"][str(key[1])]

    def keyword(self, key: Id) -> str:
        return KEYWORDS[tagged(self.json(key)["inner"])[0]]

    def resolve(self, crate: str, number: int) -> Id | None:
        """Finds the definition of an item that a crate mentions, unless it is outside the workspace."""
        summary = self.crates[crate]["paths"].get(str(number))
        if summary is None or summary["crate_id"] == 0:
            return (crate, number) if str(number) in self.crates[crate]["index"] else None
        return self.definitions.get((summary["kind"], *summary["path"]))

    def children(self, module: Id, parents: tuple[Id, ...] = ()) -> Iterator[tuple[str, Id, bool]]:
        """Yields the public names in a module, each with its definition and whether it is hidden."""
        kind, inner = tagged(self.json(module)["inner"])
        for number in inner["variants" if kind == "enum" else "items"]:
            child = self.json((module[0], number))
            if kind == "module" and child["visibility"] != "public":
                continue
            use = child["inner"].get("use")
            if use is None:
                if tagged(child["inner"])[0] in KEYWORDS:
                    yield child["name"], (module[0], number), is_hidden(child)
            elif (target := self.resolve(module[0], use["id"])) is None:
                # The item of another project has only its path here.
                self.items[module].facts.add(f"use {use['name']} = {self.name(module[0], use['id'])}")
            elif not use["is_glob"]:
                yield use["name"], target, is_hidden(child) or is_hidden(self.json(target))
            elif target not in parents:
                for name, key, hidden in self.children(target, (*parents, module)):
                    yield name, key, hidden or is_hidden(child)

    def visit(self, key: Id, path: str, hidden: bool, parents: tuple[Id, ...]) -> None:
        item = self.items.setdefault(key, Item())
        item.paths.add(path)
        if hidden:
            item.hidden.add(path)
        if self.keyword(key) == "mod" and key not in parents:
            for name, child, is_child_hidden in self.children(key):
                self.visit(child, f"{path}::{name}", hidden or is_child_hidden, (*parents, key))

    def main_path(self, key: Id, released: Collection[str]) -> str:
        """Prefers the main path of the release, then a documented path, then the shortest one in the item's own crate."""
        item, crate = self.items[key], key[0].removeprefix("rendezvip_")
        return min(item.paths, key=lambda path: (f"{self.keyword(key)} {path}" not in released, path in item.hidden,
                                                 path.split("::")[0] != crate, path.count("::"), path))

    def name(self, crate: str, number: int) -> str:
        key = self.resolve(crate, number)
        if key is None:
            # The private modules of other projects change between their versions.
            first, *modules, last = self.crates[crate]["paths"][str(number)]["path"]
            if first not in ("std", "core", "alloc"):
                return f"{first}::{last}"
            return f"{modules[0]}::{last}" if modules and modules[0] in ("fmt", "io", "os") else str(last)
        if key not in self.items:
            self.names[key] = "_::" + self.json(key)["name"]
            self.items[key] = Item({self.names[key]})
            self.pending.append(key)
        return self.names[key]

    def mentions(self, crate: str, value: Json) -> Iterator[Id]:
        """Yields the items of the workspace in a type or a path."""
        if isinstance(value, dict):
            if "id" in value and (key := self.resolve(crate, value["id"])):
                yield key
            value = list(value.values())
        if isinstance(value, list):
            for part in value:
                yield from self.mentions(crate, part)

    def impls_by_owner(self) -> dict[Id, list[Id]]:
        """Gives each `impl` to the first item that it mentions. Leaves out those that mention a second item that is not public."""
        impls: dict[Id, list[Id]] = {}
        for name, crate in self.crates.items():
            for item in crate["index"].values():
                impl = item["inner"].get("impl")
                if impl is None or impl["blanket_impl"] or impl["is_negative"]:
                    continue
                mentioned = list(self.mentions(name, [impl["for"], impl["trait"]]))
                others = [self.items.get(key, Item()) for key in mentioned if key != mentioned[0]]
                if mentioned and all(other.paths - other.hidden for other in others):
                    impls.setdefault(mentioned[0], []).append((name, item["id"]))
        return impls

    def printer(self, crate: str, own_type: str = "") -> Printer:
        return Printer(lambda number: self.name(crate, number), own_type)

    def describe(self, key: Id) -> None:
        item, definition = self.items[key], self.json(key)
        kind, inner = tagged(definition["inner"])
        printer = self.printer(key[0], self.names[key] if kind in ("struct", "enum", "union") else "")
        if kind in ("struct", "enum", "union"):
            if generics := printer.generics(inner["generics"]):
                item.facts.add(f"generics {generics}")
            members = self.variants(key[0], inner, printer) if kind == "enum" else self.fields(key[0], inner, printer)
            is_exhaustive = "non_exhaustive" not in definition["attrs"]
            for member, fact in members:
                if kind == "enum" or member["visibility"] == "public":
                    self.add(item, {fact}, is_hidden(member))
                else:
                    is_exhaustive = False
            if is_exhaustive:
                item.facts.add("exhaustive" + (f" {tagged(inner['kind'])[0]}" if kind == "struct" else ""))
        elif kind == "trait":
            item.facts.add(f"trait{printer.generics(inner['generics'], ': ' + printer.bounds(inner['bounds']))}".removesuffix(": ")
                           + " unsafe" * inner["is_unsafe"])
            if inner["is_dyn_compatible"]:
                item.facts.add("dyn compatible")
            for member in (self.json((key[0], number)) for number in inner["items"]):
                self.add(item, declaration(member, member["name"], printer), is_hidden(member))
                if is_required(member):
                    item.facts.add(f"requires {member['name']}")
        else:
            item.facts |= declaration(definition, "", printer)
        for impl in self.impls.get(key, []):
            self.describe_impl(item, self.names[key], impl)

    def fields(self, crate: str, struct: Json, printer: Printer) -> Iterator[tuple[Json, str]]:
        shape, inner = tagged(struct.get("kind", {"plain": struct}))
        for number in inner if shape == "tuple" else inner["fields"] if inner else []:
            member = self.json((crate, number))
            is_visible = member["visibility"] == "public" or "discriminant" in struct
            yield member, f"field {member['name']}: {printer.type(member['inner']['struct_field'])}" if is_visible else ""

    def variants(self, crate: str, enum: Json, printer: Printer) -> Iterator[tuple[Json, str]]:
        for member in (self.json((crate, number)) for number in enum["variants"]):
            variant = member["inner"]["variant"]
            fields = sorted(fact.removeprefix("field ") for _, fact in self.fields(crate, variant, printer))
            if "non_exhaustive" in member["attrs"]:
                yield from ((member, f"field {member['name']}.{part}") for part in fields)
                fields = [".."]
            text = {"plain": "", "tuple": "({})", "struct": " {{ {} }}"}[tagged(variant["kind"])[0]].format(", ".join(fields))
            yield member, f"variant {member['name']}{text}" + (f" = {variant['discriminant']['value']}" if variant["discriminant"] else "")

    def describe_impl(self, item: Item, owner: str, key: Id) -> None:
        definition = self.json(key)
        impl = definition["inner"]["impl"]
        own_type = self.printer(key[0]).type(impl["for"])
        printer = self.printer(key[0], own_type)
        members = [self.json((key[0], number)) for number in impl["items"]]
        parameters = angled(parameter["name"] for parameter in impl["generics"]["params"])
        subject = "" if own_type in (owner, owner + parameters) else f" for {own_type}"
        if impl["trait"] is None:
            context = printer.generics(impl["generics"], subject)
            for member in members:
                if member["visibility"] == "public":
                    facts = {fact + (f" in impl{context}" if context else "") for fact in declaration(member, member["name"], printer)}
                    self.add(item, facts, is_hidden(member) or is_hidden(definition))
        elif (trait := printer.path(impl["trait"])) not in UNSTABLE_TRAITS:
            types = sorted(fact for member in members if "assoc_type" in member["inner"]
                           for fact in declaration(member, member["name"], printer))
            text = printer.generics(impl["generics"], f" {trait}{subject}") + "".join(f" {{ {fact} }}" for fact in types)
            self.add(item, {f"impl{text}"}, is_hidden(definition))

    @staticmethod
    def add(item: Item, facts: set[str], hidden: bool) -> None:
        item.facts |= facts
        if hidden:
            item.hidden |= facts


def declaration(item: Json, name: str, printer: Printer) -> set[str]:
    """Returns the facts about a function, a constant or an alias. A function may become `const`, so that is a fact of its own."""
    kind, inner = tagged(item["inner"])
    name = f" {name}".rstrip()
    match kind:
        case "function":
            signature = f"fn{name}{printer.generics(inner['generics'], printer.signature(inner))}"
            return {signature, f"const fn{name}"} if inner["header"]["is_const"] else {signature}
        case "constant" | "assoc_const":
            return {f"const{name}: {printer.type(inner['type'])}"}
        case "static":
            return {f"static{' mut' * inner['is_mutable']}: {printer.type(inner['type'])}"}
        case "type_alias" | "assoc_type":
            bounds = f": {printer.bounds(inner['bounds'])}" if inner.get("bounds") else ""
            value = f" = {printer.type(inner['type'])}" if inner["type"] else ""
            return {f"type{name}{printer.generics(inner['generics'], bounds + value)}"}
    return set()


def is_required(member: Json) -> bool:
    """Tells whether each implementation of a trait must have this member."""
    kind, inner = tagged(member["inner"])
    return not inner[{"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[kind]]
