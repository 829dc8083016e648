"""Merges rustdoc's JSON of several crates, because cargo-semver-checks follows no re-export to another crate.

Usage: merge_rustdoc.py FOLDER CRATE...

Prints one crate `api`, whose modules are the CRATEs. The other crates in FOLDER supply the items that they refer to.
"""

import gc
import json
import sys
from pathlib import Path
from typing import Any

Json = dict[str, Any]
# A crate's name, and an id in its file.
Key = tuple[str, int]

# A number under one of these names is an item's id.
ID_FIELDS = {"id", "parent", "items", "fields", "tuple", "variants", "impls", "implementations"}
OWN_CRATES = ("raft_kv", "raft_lite")


class Merger:
    """Copies the reachable items under new ids."""

    def __init__(self, crates: dict[str, Json]) -> None:
        self.crates = crates
        self.definitions = {
            (summary["kind"], *summary["path"]): (name, int(old))
            for name, crate in crates.items()
            for old, summary in crate["paths"].items()
            if summary["crate_id"] == 0
        }
        # Rustdoc lists the path of a derive macro under an id that has no item.
        self.definitions |= {
            ("proc_derive", name, item["name"]): (name, item["id"])
            for name, crate in crates.items()
            for item in crate["index"].values()
            if "proc_macro" in item["inner"]
        }
        self.ids: dict[Key, int] = {}
        self.pending: list[Key] = []
        self.external_ids: dict[str, int] = {}
        self.external_crates: dict[int, Json] = {}

    def new_id(self, name: str, old: int) -> int:
        key = (name, old)
        summary = self.crates[name]["paths"].get(str(old))
        if summary and summary["crate_id"] != 0:
            key = self.definitions.setdefault((summary["kind"], *summary["path"]), key)
        if key not in self.ids:
            self.ids[key] = len(self.ids) + 1
            self.pending.append(key)
        return self.ids[key]

    def new_crate_id(self, name: str, old: int) -> int:
        if old == 0:
            return 0
        external = self.crates[name]["external_crates"][str(old)]
        new = self.external_ids.setdefault(external["name"], len(self.external_ids) + 1)
        self.external_crates[new] = external
        return new

    def is_blanket_impl(self, name: str, old: int) -> bool:
        item = self.crates[name]["index"].get(str(old))
        return bool(item and item["inner"]["impl"]["blanket_impl"])

    def copy(self, name: str, value: object, field: str = "") -> object:
        if field == "is_crate":
            return False
        if field == "links":
            return {}
        if isinstance(value, dict):
            return {key: self.copy(name, inner, key) for key, inner in value.items()}
        if isinstance(value, list):
            # Blanket impls are most of the text, and follow from the other impls.
            kept = (inner for inner in value if field != "impls" or not self.is_blanket_impl(name, inner))
            return [self.copy(name, inner, field) for inner in kept]
        if isinstance(value, int) and field in ID_FIELDS:
            return self.new_id(name, value)
        if isinstance(value, int) and field == "crate_id":
            return self.new_crate_id(name, value)
        return value

    def merge(self, public: list[str]) -> Json:
        first = self.crates[public[0]]
        modules = [self.new_id(name, self.crates[name]["root"]) for name in public]
        inner = {"module": {"is_crate": True, "items": modules, "is_stripped": False}}
        root = first["index"][str(first["root"])] | {"id": 0, "name": "api", "links": {}, "inner": inner}
        tables: Json = {"index": {0: root}, "paths": {0: {"crate_id": 0, "path": ["api"], "kind": "module"}}}
        # cargo-semver-checks requires this trait, even if no item names it.
        sized = next(old for old, summary in first["paths"].items() if summary["path"] == ["core", "marker", "Sized"])
        self.new_id(public[0], int(sized))
        while self.pending:
            name, old = self.pending.pop()
            for table, rows in tables.items():
                if row := self.crates[name][table].get(str(old)):
                    rows[self.ids[name, old]] = self.copy(name, row)
        return first | tables | {"root": 0, "external_crates": self.external_crates}


def check_reexports(merged: Json) -> None:
    """Exits if a re-exported item of this workspace is missing, since its changes would go unnoticed."""
    for item in merged["index"].values():
        use = item["inner"].get("use")
        if use and item["visibility"] == "public" and use["id"] not in merged["index"]:
            summary = merged["paths"].get(use["id"])
            path = "::".join(summary["path"]) if summary else use["source"]
            if path.startswith(OWN_CRATES):
                sys.exit(f"merge_rustdoc: {path} is re-exported, but not documented: add its crate to check-api.sh")


def qualify_methods(index: dict[int, Json]) -> None:
    """Names a method of `impl To<Endpoint>` as `send<Endpoint>`, or it would be compared with every `send` of `To`."""
    for item in index.values():
        impl = item["inner"].get("impl")
        if not impl or impl["trait"]:
            continue
        brackets = impl["for"].get("resolved_path", {}).get("args") or {}
        arguments = brackets.get("angle_bracketed", {}).get("args", [])
        paths = [argument.get("type", {}).get("resolved_path") for argument in arguments]
        if names := [path["path"].rpartition("::")[2] for path in paths if path]:
            for member in impl["items"]:
                index[member]["name"] += f"<{', '.join(names)}>"


def main() -> None:
    folder, *public = sys.argv[1:]
    # The collector would spend seconds on millions of objects that form no cycles.
    gc.disable()
    crates = {file.stem: json.loads(file.read_bytes()) for file in Path(folder).glob("*.json")}
    merged = Merger(crates).merge(public)
    check_reexports(merged)
    qualify_methods(merged["index"])
    sys.stdout.write(json.dumps(merged))


if __name__ == "__main__":
    main()
