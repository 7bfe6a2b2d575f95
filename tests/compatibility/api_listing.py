"""Lists the public API of a crate from rustdoc's JSON, with one fact per line.

The listing follows re-exports and signatures into the other crates of the workspace. A change is compatible if it keeps
every line. A type that programs can build or match completely has a line with all its members, so a new member changes
that line.

A line does not depend on the module that defines an item, on the names of parameters, or on type aliases.
"""

import json
from collections.abc import Iterable, Mapping
from collections.abc import Set as AbstractSet
from pathlib import Path
from typing import Any

Json = Any
# The name of a crate, and the id of an item in its JSON.
Key = tuple[str, int]

# Marks the lines that list all members of a type.
HAS_EXACTLY = " has exactly "
# Programs can't name these traits on stable Rust.
UNSTABLE_TRAITS = {"Freeze", "StructuralPartialEq", "TrivialClone", "UnsafeUnpin"}


class Crates:
    """The JSON of the documented crates."""

    def __init__(self, files: Iterable[Path]) -> None:
        self.json = {file.stem: json.loads(file.read_text()) for file in files}
        self.definitions = {
            (tuple(summary["path"]), summary["kind"]): (name, int(number))
            for name, crate in self.json.items()
            for number, summary in crate["paths"].items()
            if summary["crate_id"] == 0
        }

    def item(self, key: Key) -> Json:
        return self.json[key[0]]["index"][str(key[1])]

    def definition(self, key: Key) -> Key | None:
        """Returns the item in the crate that defines it, or None if that crate is not in the workspace."""
        crate = self.json[key[0]]
        if crate["index"].get(str(key[1]), {}).get("crate_id") == 0:
            return key
        summary = crate["paths"][str(key[1])]
        if summary["path"][0] not in self.json:
            return None
        return self.definitions[tuple(summary["path"]), summary["kind"]]

    def foreign_name(self, key: Key) -> str:
        """Names an item with its outermost module only, because the inner ones are private and change between versions."""
        path = self.json[key[0]]["paths"][str(key[1])]["path"]
        crate = "std" if path[0] in ("core", "alloc") else path[0]
        return "::".join([crate, *path[1:-1][:1], path[-1]])


class Listing:
    """The facts about one crate. An item with several paths gets the name that `released_names` has for it."""

    def __init__(self, crates: Crates, root: str, released_names: AbstractSet[str]) -> None:
        self.crates = crates
        self.released_names = released_names
        self.facts: set[str] = set()
        self.paths: dict[Key, list[str]] = {}
        self.add_module((root, crates.json[root]["root"]), "")
        # Grows while the signatures are read.
        self.reachable = list(self.paths)
        # Implementations for another type of the workspace. They count only if programs can reach that type.
        self.deferred: dict[Key, list[Key]] = {}
        for key in self.reachable:
            self.add_item(key)
            for target in [target for target in self.deferred if target in self.reachable]:
                for block in self.deferred.pop(target):
                    self.add_impl(block)

    def add_module(self, module: Key, prefix: str) -> None:
        for number in self.crates.item(module)["inner"]["module"]["items"]:
            key = (module[0], number)
            item = self.crates.item(key)
            use = item["inner"].get("use")
            path = prefix + (use or item)["name"]
            if use:
                key = (module[0], use["id"])
            definition = self.crates.definition(key)
            if definition is None:
                self.facts.add(f"use {path} = {self.crates.foreign_name(key)}")
            elif use and use["is_glob"]:
                self.add_module(definition, prefix)
            elif "module" in self.crates.item(definition)["inner"]:
                self.facts.add(f"mod {path}")
                self.add_module(definition, f"{path}::")
            else:
                self.paths.setdefault(definition, []).append(path)

    def name(self, key: Key) -> str:
        """Names an item of the workspace, and includes it in the listing."""
        if key not in self.reachable:
            self.reachable.append(key)
        without_path = f"::{key[0]}::{self.crates.item(key)['name']}"
        paths = sorted(self.paths.get(key, []), key=lambda path: (path.count("::"), path))
        names = [*paths, without_path]
        return next((name for name in names if name in self.released_names), names[0])

    def add_item(self, key: Key) -> None:
        item, name = self.crates.item(key), self.name(key)
        [(kind, inner)] = item["inner"].items()
        self.facts.update(f"use {path} = {name}" for path in self.paths.get(key, []) if path != name)
        printer = Printer(self, key[0], {"Self": name})
        if kind == "struct":
            self.facts.add(f"struct {name}{printer.generics(inner['generics'])}")
            self.add_fields(printer, "struct", name, item)
        elif kind == "enum":
            self.facts.add(f"enum {name}{printer.generics(inner['generics'])}")
            variants = [self.crates.item((key[0], number)) for number in inner["variants"]]
            if "non_exhaustive" not in item["attrs"]:
                # The order decides comparisons and casts.
                self.facts.add(f"enum {name}{HAS_EXACTLY}{{{', '.join(variant['name'] for variant in variants)}}}")
            for variant in variants:
                self.facts.add(f"variant {name}::{variant['name']}")
                self.add_fields(printer, "variant", f"{name}::{variant['name']}", variant)
        else:
            self.facts.add(printer.declaration(name, item))
        for number in inner.get("impls", []):
            block = self.crates.item((key[0], number))["inner"]["impl"]
            if block["blanket_impl"] or block["is_negative"]:
                continue
            path = block["for"].get("resolved_path")
            target = path and self.crates.definition((key[0], path["id"]))
            self.deferred.setdefault(target or key, []).append((key[0], number))

    def add_fields(self, printer: "Printer", kind: str, name: str, item: Json) -> None:
        shape = item["inner"][kind]["kind"]
        if isinstance(shape, str):
            numbers, has_private, brackets = [], False, ""
        elif "tuple" in shape:
            numbers, has_private, brackets = shape["tuple"], None in shape["tuple"], "()"
        else:
            [named] = shape.values()
            numbers, has_private, brackets = named["fields"], named["has_stripped_fields"], "{}"
        fields = [self.crates.item((printer.crate, number)) for number in numbers if number is not None]
        for field in fields:
            self.facts.add(f"field {name}.{field['name']}: {printer.type(field['inner']['struct_field'])}")
        if not has_private and "non_exhaustive" not in item["attrs"]:
            names = ", ".join(sorted(field["name"] for field in fields))
            self.facts.add(f"{kind} {name}{HAS_EXACTLY}{brackets[:1]}{names}{brackets[1:] or 'no fields'}")

    def add_impl(self, key: Key) -> None:
        block = self.crates.item(key)["inner"]["impl"]
        target = Printer(self, key[0], {}).type(block["for"])
        printer = Printer(self, key[0], {"Self": target})
        items = [self.crates.item((key[0], number)) for number in block["items"]]
        generics = printer.generics(block["generics"])
        generics = generics and f" for{generics}"
        if block["trait"] is None:
            self.facts.update(printer.declaration(f"{target}::{item['name']}", item) + generics for item in items)
        elif block["trait"]["path"].split("::")[-1] not in UNSTABLE_TRAITS:
            types = [(item["name"], item["inner"]["assoc_type"]) for item in items if "assoc_type" in item["inner"]]
            associated = "".join(sorted(f", {name} = {printer.type(inner['type'])}" for name, inner in types))
            self.facts.add(f"impl {target}: {printer.path(block['trait'])}{associated}{generics}")


class Printer:
    """Prints the types in the JSON of one crate. `replacements` has the text for `Self` and for parameters of an alias."""

    def __init__(self, listing: Listing, crate: str, replacements: Mapping[str, str]) -> None:
        self.listing = listing
        self.crate = crate
        self.replacements = replacements

    def declaration(self, name: str, item: Json) -> str:
        [(kind, inner)] = item["inner"].items()
        match kind:
            case "function":
                qualifiers = "".join(f" {word}" for word in ("const", "async", "unsafe") if inner["header"][f"is_{word}"])
                return f"fn {name}{self.generics(inner['generics'])}{self.signature(inner['sig'])}{qualifiers}"
            case "constant" | "assoc_const":
                return f"const {name}: {self.type(inner['type'])}"
            case "type_alias":
                return f"type {name}{self.generics(inner['generics'])} = {self.type(inner['type'])}"
        raise NotImplementedError(f"{name} is a {kind}; add that kind of item to {__file__}")

    def signature(self, signature: Json) -> str:
        inputs = [("self: " if name == "self" else "") + self.type(type_) for name, type_ in signature["inputs"]]
        return f"({', '.join(inputs)}){self.output(signature['output'])}"

    def output(self, type_: Json) -> str:
        return f" -> {self.type(type_)}" if type_ else ""

    def generics(self, generics: Json) -> str:
        """Prints parameters and their bounds in the same way, with or without a `where` clause."""
        names, bounds = [], []
        for parameter in generics["params"]:
            [(kind, inner)] = parameter["kind"].items()
            # `impl Trait` is printed as the type of its argument.
            if not inner.get("is_synthetic"):
                names.append(parameter["name"] + (f": const {self.type(inner['type'])}" if kind == "const" else ""))
                bounds += [f"{parameter['name']}: {self.bound(bound)}" for bound in inner.get("bounds", [])]
                bounds += [f"{parameter['name']}: {lifetime}" for lifetime in inner.get("outlives", [])]
        for predicate in generics["where_predicates"]:
            inner = predicate["bound_predicate"]
            bounds += [f"{self.type(inner['type'])}: {self.bound(bound)}" for bound in inner["bounds"]]
        text = ", ".join(names) + (f" where {', '.join(sorted(bounds))}" if bounds else "")
        return f"<{text}>" if text else ""

    def bound(self, bound: Json) -> str:
        [(kind, inner)] = bound.items()
        if kind == "trait_bound":
            return ("?" if inner["modifier"] == "maybe" else "") + self.path(inner["trait"])
        if kind == "use":
            return f"use<{', '.join(name for captured in inner for name in captured.values())}>"
        return str(inner)

    def type(self, type_: Json) -> str:
        [(kind, inner)] = type_.items()
        match kind:
            case "primitive" | "generic":
                return self.replacements.get(inner, str(inner))
            case "resolved_path":
                return self.path(inner)
            case "borrowed_ref":
                lifetime = f"{inner['lifetime']} " if inner["lifetime"] else ""
                return f"&{lifetime}{'mut ' if inner['is_mutable'] else ''}{self.type(inner['type'])}"
            case "tuple":
                return f"({', '.join(map(self.type, inner))}{',' if len(inner) == 1 else ''})"
            case "slice":
                return f"[{self.type(inner)}]"
            case "array":
                return f"[{self.type(inner['type'])}; {inner['len']}]"
            case "impl_trait":
                return f"impl {' + '.join(sorted(map(self.bound, inner)))}"
            case "dyn_trait":
                traits = sorted(self.path(bound["trait"]) for bound in inner["traits"])
                return f"dyn {' + '.join(traits + ([inner['lifetime']] if inner['lifetime'] else []))}"
            case "function_pointer":
                return f"fn{self.signature(inner['sig'])}"
            case "qualified_path":
                return f"{self.type(inner['self_type'])}::{inner['name']}"
        raise NotImplementedError(f"add the kind of type `{kind}` to {__file__}")

    def path(self, path: Json) -> str:
        crates, key = self.listing.crates, (self.crate, path["id"])
        definition = crates.definition(key)
        alias = definition and crates.item(definition)["inner"].get("type_alias")
        arguments = path["args"] or {"angle_bracketed": {"args": [], "constraints": []}}
        if call := arguments.get("parenthesized"):
            return f"{crates.foreign_name(key)}({', '.join(map(self.type, call['inputs']))}){self.output(call['output'])}"
        texts = [self.argument(argument) for argument in arguments["angle_bracketed"]["args"]]
        if definition and alias:
            parameters = [parameter["name"] for parameter in alias["generics"]["params"]]
            return Printer(self.listing, definition[0], dict(zip(parameters, texts, strict=False))).type(alias["type"])
        texts += [self.constraint(constraint) for constraint in arguments["angle_bracketed"]["constraints"]]
        name = self.listing.name(definition) if definition else crates.foreign_name(key)
        return f"{name}<{', '.join(texts)}>" if texts else name

    def argument(self, argument: Json) -> str:
        [(kind, inner)] = argument.items()
        return self.type(inner) if kind == "type" else str(inner["expr"] if kind == "const" else inner)

    def constraint(self, constraint: Json) -> str:
        binding = constraint["binding"]
        if "equality" in binding:
            return f"{constraint['name']} = {self.type(binding['equality']['type'])}"
        return f"{constraint['name']}: {' + '.join(sorted(map(self.bound, binding['constraint'])))}"
