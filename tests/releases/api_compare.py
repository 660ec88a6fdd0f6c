"""Compares the public API of two versions of the crates. The script `api` runs it.

An API is a set of facts on which a program can rely, such as "this method has this signature" or "this enum has no other
variants". Each fact of the old version must hold in the new one. Signatures must be equal, except for the names of parameters.
The input is the JSON output of rustdoc, from the same toolchain for both versions.
"""

import json
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

Json = Any

# Programs on a stable toolchain cannot name these traits.
UNSTABLE_TRAITS = {"Freeze", "UnsafeUnpin", "TrivialClone"}


def kind_of(item: Json) -> tuple[str, Json]:
    kind, inner = next(iter(item["inner"].items()))
    return kind, inner


def is_hidden(item: Json) -> bool:
    return {"other": "#[doc(hidden)]"} in item["attrs"]


class Api:
    """The facts of some crates. With `old`, each type gets the name that it has there, even if that is now an alias."""

    def __init__(self, files: list[Path], old: "Api | None" = None) -> None:
        self.is_old: bool = old is None
        self.facts: set[str] = set()
        crates = [json.loads(Path(file).read_text()) for file in files]

        exports = []
        for self.crate in crates:
            root = self.item(self.crate["root"])
            exports += [(path, id, self.crate) for path, id in self.exports(root, root["name"])]

        # Maps the place of a definition to one public path, so that private modules can change.
        self.names: dict[tuple[str, ...], str] = {}
        old_names = set(old.names.values()) if old else set()
        exports.sort(key=lambda export: (export[0].count("::"), export[0]))
        for path, id, self.crate in exports:
            if self.item(id) and (self.is_old or path in old_names):
                self.names.setdefault(self.definition(id), path)

        for path, id, self.crate in exports:
            self.facts.add(f"{path} is {self.name(id)}")
            if self.item(id) and self.name(id) == path:
                self.add_item(path, self.item(id))

    def item(self, id: int) -> Json:
        return self.crate["index"].get(str(id))

    def definition(self, id: int) -> tuple[str, ...]:
        entry = self.crate["paths"].get(str(id))
        return (entry["kind"], *entry["path"]) if entry else ("private", "private", "item")

    def name(self, id: int) -> str:
        definition = self.definition(id)
        return self.names.get(definition, f"{definition[1]}::{definition[-1]}")

    def is_promised(self, item: Json) -> bool:
        """Hidden items are private unless they are deprecated. In the new version, they still keep old programs working."""
        return not (self.is_old and is_hidden(item) and not item["deprecation"])

    def members(self, ids: list[int]) -> list[Json]:
        return [item for item in map(self.item, ids) if item and self.is_promised(item)]

    def exports(self, module: Json, prefix: str) -> Iterator[tuple[str, int]]:
        """Yields the public paths below a module with the ids of their items."""
        for entry in map(self.item, module["inner"]["module"]["items"]):
            use = entry["inner"].get("use", {})
            id = use.get("id", entry["id"])
            path = f"{prefix}::{use.get('name', entry['name'])}"
            item = self.item(id)

            if item and not self.is_promised(item):
                continue
            if item and "module" in item["inner"]:
                yield from self.exports(item, prefix if use.get("is_glob") else path)
            else:
                yield path, self.resolve_alias(id)

    def resolve_alias(self, id: int) -> int:
        """Follows an alias that only gives another name to a type of the same crate."""
        alias = self.item(id) and self.item(id)["inner"].get("type_alias")
        target = alias and alias["type"].get("resolved_path")
        if not target or not self.item(target["id"]):
            return id

        arguments = target["args"]["angle_bracketed"]["args"] if target["args"] else []
        names = [argument.get("lifetime") or argument.get("type", {}).get("generic") for argument in arguments]
        is_plain = names == [parameter["name"] for parameter in alias["generics"]["params"]]
        return self.resolve_alias(target["id"]) if is_plain else id

    def text(self, value: Json) -> str:
        """Formats a type, a bound or generics without ids. Unknown parts are kept, so that their changes are detected."""
        match value:
            case {"id": id, "path": _, "args": arguments}:
                return self.name(id) + (f"<{self.text(arguments)}>" if arguments else "")
            case {"kind": {"type": {"is_synthetic": True}}}:
                return "impl"
            case {"resolved_path": inner} | {"generic": inner} | {"primitive": inner} | {"angle_bracketed": inner}:
                return self.text(inner)
            case {"trait_bound": {"trait": inner, "generic_params": [], "modifier": "none"}} | {"outlives": str(inner)}:
                return self.text(inner)
            case {"name": name, "kind": {"type": {"bounds": bounds, "default": None}}}:
                return f"{name}: ({self.text(bounds)})" if bounds else name
            case {"borrowed_ref": {"lifetime": lifetime, "is_mutable": is_mutable, "type": inner}}:
                return "&" + (f"{lifetime} " if lifetime else "") + ("mut " if is_mutable else "") + self.text(inner)
            case dict():
                parts = [(key, self.text(part)) for key, part in value.items() if part or key == "tuple"]
                return " ".join(part if key in ("type", "args") else f"{key}({part})" for key, part in parts)
            case list():
                return ", ".join(map(self.text, value))
        return "()" if value is None else str(value)

    def generics(self, inner: Json) -> str:
        text = self.text(inner.get("generics", {}))
        return text and f"<{text}>"

    def add_item(self, path: str, item: Json) -> None:
        kind, inner = kind_of(item)
        is_exhaustive = "non_exhaustive" not in item["attrs"]
        match kind:
            case "function":
                self.add_function(path, inner)
            case "struct" | "variant":
                self.add_fields(path, inner["kind"], is_exhaustive)
            case "enum":
                self.add_variants(path, inner, is_exhaustive)
            case "trait":
                self.add_trait(path, inner)
            case "constant" | "static" | "assoc_const" | "assoc_type" | "type_alias":
                types = self.text([inner["type"], *inner.get("bounds", [])])
                self.facts.add(f"{path}{self.generics(inner)}: {kind} {types}")
            case "macro" | "proc_macro":
                self.facts.add(f"{path}: {kind}")
            case _:
                sys.exit(f"cannot compare {path}: add the kind `{kind}` to {__file__}")

        if kind in ("struct", "variant", "enum", "trait"):
            self.facts.add(f"{path}{self.generics(inner)}: {kind}")
            for id in inner.get("impls", inner.get("implementations", [])):
                self.add_impl(self.item(id)["inner"]["impl"])

    def add_function(self, path: str, function: Json) -> None:
        header, signature = function["header"], function["sig"]
        qualifiers = "".join(f"{word} " for word in ("async", "unsafe") if header[f"is_{word}"])
        inputs = ", ".join(("self: " if name == "self" else "") + self.text(type) for name, type in signature["inputs"])

        self.facts.add(f"{path}: {qualifiers}fn{self.generics(function)}({inputs}) -> {self.text(signature['output'])}")
        if header["is_const"]:
            self.facts.add(f"{path} is const")

    def add_fields(self, path: str, shape: Json, is_exhaustive: bool) -> None:
        match shape:
            case {"tuple": ids}:
                form, has_private = "tuple", None in ids
            case {"plain": named} | {"struct": named}:
                form, ids, has_private = "named", named["fields"], named["has_stripped_fields"]
            case _:
                form, ids, has_private = "unit", [], False

        for field in self.members(ids):
            self.facts.add(f"{path}.{field['name']}: {self.text(field['inner']['struct_field'])}")
        if is_exhaustive and not has_private:
            self.facts.add(f"{path} has only the {form} fields {sorted(self.item(id)['name'] for id in ids)}")

    def add_variants(self, path: str, enum: Json, is_exhaustive: bool) -> None:
        for variant in self.members(enum["variants"]):
            self.add_item(f"{path}::{variant['name']}", variant)

        variants = [self.item(id) for id in enum["variants"]]
        if is_exhaustive:
            self.facts.add(f"{path} has only the variants {sorted(variant['name'] for variant in variants)}")
        if all(variant["inner"]["variant"]["kind"] == "plain" for variant in variants):
            number = -1
            for variant in variants:
                explicit = variant["inner"]["variant"]["discriminant"]
                number = int(explicit["value"]) if explicit else number + 1
                self.facts.add(f"{path}::{variant['name']} casts to {number}")

    def add_trait(self, path: str, trait: Json) -> None:
        for member in self.members(trait["items"]):
            self.add_item(f"{path}::{member['name']}", member)

        def has_default(member: Json) -> Json:
            kind, inner = kind_of(member)
            return inner[{"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[kind]]

        required = sorted(member["name"] for member in map(self.item, trait["items"]) if not has_default(member))
        self.facts.add(f"{path} requires only {required} and the supertraits [{self.text(trait['bounds'])}]")
        if trait["is_dyn_compatible"]:
            self.facts.add(f"{path} is dyn compatible")

    def add_impl(self, impl: Json) -> None:
        trait = impl["trait"]
        if impl["blanket_impl"] or impl["is_negative"] or trait and self.definition(trait["id"])[-1] in UNSTABLE_TRAITS:
            return

        owner = self.text(impl["for"]) + self.generics(impl)
        if trait:
            owner = f"{owner} implements {self.text(trait)}"
            self.facts.add(owner)
        for member in self.members(impl["items"]):
            if not trait or "assoc_type" in member["inner"]:
                self.add_item(f"{owner}::{member['name']}", member)


def libraries(source: str) -> dict[str, dict[str, list[str]]]:
    """Returns the published library crates of a source folder with their public features."""
    found = {}
    for file in sorted(Path(source).glob("*/Cargo.toml")):
        manifest = tomllib.loads(file.read_text())
        if manifest["package"].get("publish", True) and (file.parent / "src/lib.rs").exists():
            features = manifest.get("features", {})
            found[manifest["package"]["name"]] = {name: features[name] for name in features if not name.startswith("__")}
    return found


def feature_facts(source: str) -> Iterator[str]:
    for crate, features in libraries(source).items():
        for name, enabled in features.items():
            yield f"{crate} has the feature {name}"
            yield from (f"{crate}/{name} enables {other}" for other in enabled if other in features or other.startswith("rpcnet"))


def check(old_source: str, old_docs: str, new_source: str, new_docs: str) -> None:
    files = [f"{crate.replace('-', '_')}.json" for crate in libraries(old_source)]
    old = Api([Path(old_docs, file) for file in files])
    new = Api([Path(new_docs, file) for file in files], old)

    promised = old.facts.union(feature_facts(old_source))
    broken = sorted(promised.difference(new.facts, feature_facts(new_source)))
    if broken:
        sys.exit("\n  ".join(["the released API has changed. Restore the following, and deprecate it if it is replaced:", *broken]))
    print(f"{len(promised)} facts about the API of {len(files)} crates still hold")


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["libraries", source]:
            for crate, features in libraries(source).items():
                # `aws-lc-rs` adds no items, and takes long to compile.
                print(crate, json.dumps([name for name in features if name != "aws-lc-rs"]))
        case ["check", *folders] if len(folders) == 4:
            check(*folders)
        case _:
            sys.exit("usage: api_compare.py libraries SOURCE | check OLD_SOURCE OLD_DOCS NEW_SOURCE NEW_DOCS")
