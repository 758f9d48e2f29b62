"""Prints the types and signatures in rustdoc's JSON, much as Rust writes them, but without names of arguments."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from rustdoc import Json


def tagged(value: Json) -> tuple[str, Json]:
    """Splits an enum of the JSON into its variant and its content."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


def angled(parts: Iterable[str]) -> str:
    text = ", ".join(parts)
    return f"<{text}>" if text else ""


@dataclass
class Printer:
    """Prints the types of one crate."""

    # The name of the item with this ID.
    name: Callable[[int], str]
    # The type to print as `Self`, so that both ways to write it are equal.
    own_type: str = ""

    def type(self, value: Json) -> str:
        kind, inner = tagged(value)
        match kind:
            case "resolved_path":
                path = self.path(inner)
                return "Self" if path == self.own_type else path
            case "generic" | "primitive":
                return str(inner)
            case "tuple":
                return f"({', '.join(map(self.type, inner))}{',' * (len(inner) == 1)})"
            case "slice":
                return f"[{self.type(inner)}]"
            case "array":
                return f"[{self.type(inner['type'])}; {inner['len']}]"
            case "borrowed_ref":
                lifetime = "" if inner["lifetime"] in (None, "'_") else inner["lifetime"] + " "
                return f"&{lifetime}{'mut ' * inner['is_mutable']}{self.type(inner['type'])}"
            case "raw_pointer":
                return f"*{'mut' if inner['is_mutable'] else 'const'} {self.type(inner['type'])}"
            case "impl_trait":
                return f"impl {self.bounds(inner)}"
            case "dyn_trait":
                traits = sorted(self.path(bound["trait"]) for bound in inner["traits"])
                return f"dyn {' + '.join(filter(None, [*traits, inner['lifetime']]))}"
            case "function_pointer":
                return f"fn{self.signature(inner)}"
            case "qualified_path":
                trait = f" as {self.path(inner['trait'])}" if inner["trait"] else ""
                return f"<{self.type(inner['self_type'])}{trait}>::{inner['name']}{self.arguments(inner['args'])}"
        raise ValueError(f"rustdoc has a new kind of type, which {__file__} must learn: {value}")

    def path(self, path: Json) -> str:
        return self.name(path["id"]) + self.arguments(path["args"])

    def arguments(self, arguments: Json) -> str:
        if arguments is None:
            return ""
        kind, inner = tagged(arguments)
        if kind == "parenthesized":
            return self.call(inner["inputs"], inner["output"])
        parts = [self.term(argument) for argument in inner["args"] if argument != {"lifetime": "'_"}]
        for constraint in inner["constraints"]:
            kind, binding = tagged(constraint["binding"])
            parts.append(constraint["name"] + (f" = {self.term(binding)}" if kind == "equality" else f": {self.bounds(binding)}"))
        return angled(parts)

    def term(self, term: Json) -> str:
        """Prints a type, a lifetime or a constant."""
        kind, inner = tagged(term)
        return self.type(inner) if kind == "type" else str(inner if kind == "lifetime" else inner["expr"])

    def bounds(self, bounds: Json) -> str:
        parts = []
        for kind, inner in map(tagged, bounds):
            if kind == "trait_bound":
                parts.append("?" * (inner["modifier"] == "maybe") + self.path(inner["trait"]))
            else:
                parts.append(inner if kind == "outlives" else f"use<{', '.join(tagged(captured)[1] for captured in inner)}>")
        return " + ".join(sorted(parts))

    def generics(self, generics: Json, middle: str = "") -> str:
        """Prints the parameters, then `middle`, then all bounds as one `where` clause."""
        parameters, clauses = [], []
        for parameter in generics["params"]:
            name = parameter["name"]
            kind, inner = tagged(parameter["kind"])
            if kind == "lifetime":
                parameters += [name] * (name != "'_")
                clauses += [f"{name}: {longer}" for longer in inner["outlives"]]
            elif kind == "const":
                parameters.append(f"const {name}: {self.type(inner['type'])}" + (f" = {inner['default']}" if inner["default"] else ""))
            elif not inner["is_synthetic"]:
                parameters.append(name + (f" = {self.type(inner['default'])}" if inner["default"] else ""))
                clauses += [f"{name}: {self.bounds([bound])}" for bound in inner["bounds"]]
        for kind, inner in map(tagged, generics["where_predicates"]):
            if kind == "bound_predicate":
                clauses += [f"{self.type(inner['type'])}: {self.bounds([bound])}" for bound in inner["bounds"]]
            else:
                clauses += [f"{inner['lifetime']}: {longer}" for longer in inner["outlives"]]
        return angled(parameters) + middle + (f" where {', '.join(sorted(clauses))}" if clauses else "")

    def call(self, inputs: Iterable[Json], output: Json) -> str:
        return f"({', '.join(map(self.type, inputs))})" + (f" -> {self.type(output)}" if output else "")

    def signature(self, function: Json) -> str:
        inputs, header = function["sig"]["inputs"], function["header"]
        call = self.call((argument for _, argument in inputs), function["sig"]["output"])
        # `self` is the one name of an argument that callers depend on.
        if inputs and inputs[0][0] == "self":
            call = call.replace("Self", "self", 1)
        qualifiers = {"async": header["is_async"], "unsafe": header["is_unsafe"], "extern": header["abi"] != "Rust"}
        return " ".join([call, *(word for word, applies in qualifiers.items() if applies)])
