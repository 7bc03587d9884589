"""Finds breaking changes and accidental additions in the public Rust API.

    compare.py record DOCS FACTS         saves the facts that a caller can rely on
    compare.py check DOCS FACTS          lists the saved facts that no longer hold
    compare.py leaks DOCS FACTS ADDED    lists the exports of `purlin` that are in neither file,
                                         and those of `purlin_client` that `purlin` lacks
    compare.py undocumented DOCS         lists the exports of `purlin` without a doc comment

DOCS is a directory with the rustdoc JSON of each crate in the workspace.

`check` exits with 3 if the facts come from another version of rustdoc's format. Unlike
cargo-semver-checks, it also compares the types of parameters and fields: by name, not by module.
"""

import json
import lzma
import re
import sys
from collections import defaultdict
from fnmatch import fnmatchcase
from pathlib import Path

UNSTABLE_TRAITS = {"Freeze", "UnsafeUnpin"}
NAMESPACES = {"function": "value", "constant": "value", "static": "value", "macro": "macro"}


def shape(value):
    """A type or signature without item ids, import paths and parameter names."""
    if isinstance(value, list):
        return [shape(item) for item in value]
    if not isinstance(value, dict):
        return value
    result = {key: shape(item) for key, item in value.items() if key != "id"}
    if "path" in result:
        result["path"] = result["path"].split("::")[-1]
    if "is_c_variadic" in result:
        result["inputs"] = [kind for _, kind in result["inputs"]]
    return result


def member_ids(kind, body):
    """The variants, fields or associated items of an item, with None for hidden ones."""
    if kind == "enum":
        return body["variants"]
    if kind == "trait":
        return body["items"]
    if kind not in ("struct", "variant") or isinstance(body["kind"], str):
        return []
    [fields] = body["kind"].values()
    if isinstance(fields, list):
        return fields
    return fields["fields"] + [None] * fields["has_stripped_fields"]


def is_required(item):
    [(kind, body)] = item["inner"].items()
    return not body[{"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[kind]]


def implemented_on(block):
    """The ids of the types under which rustdoc lists a trait impl: its own, and the trait's arguments."""
    arguments = (block["trait"]["args"] or {}).get("angle_bracketed", {}).get("args", [])
    for kind in [block["for"], *(argument["type"] for argument in arguments if "type" in argument)]:
        while "borrowed_ref" in kind:
            kind = kind["borrowed_ref"]["type"]
        if "resolved_path" in kind:
            yield kind["resolved_path"]["id"]


class Crate:
    """One file of rustdoc JSON. Its ids mean nothing in another."""

    def __init__(self, path):
        document = json.loads(path.read_text())
        self.version = f"rustdoc format {document['format_version']}"
        self.items = {item["id"]: item for item in document["index"].values()}
        self.root = self.items[document["root"]]
        # The kind and the defining path, private modules included, identify an item in every crate.
        self.keys = {int(id): (entry["kind"], *entry["path"]) for id, entry in document["paths"].items()}

    def defines(self, id):
        return id in self.items and self.items[id]["crate_id"] == 0


class Workspace:
    """Joins the crates, because the JSON of each omits the items of the others."""

    def __init__(self, directory):
        self.crates = {path.stem: Crate(path) for path in Path(directory).glob("*.json")}
        self.version = self.crates["purlin"].version
        self.unresolved = set()
        self.undocumented = set()
        self.definitions = {}
        self.foreign_impls = defaultdict(list)
        for crate in self.crates.values():
            for id in filter(crate.defines, crate.items):
                if id in crate.keys:
                    self.definitions[crate.keys[id]] = crate, crate.items[id]
                block = crate.items[id]["inner"].get("impl")
                if block and block["trait"]:
                    for target in implemented_on(block):
                        if target in crate.keys and not crate.defines(target):
                            self.foreign_impls[crate.keys[target]].append(block)

    def resolve(self, crate, item):
        """The (crate, item) that a `use` names, or None. One of a third-party item stands for itself."""
        use = item["inner"]["use"]
        if crate.defines(use["id"]):
            return crate, crate.items[use["id"]]
        key = crate.keys.get(use["id"])
        if key in self.definitions:
            return self.definitions[key]
        if key and not key[1].startswith("purlin") and not use["is_glob"]:
            return crate, item
        self.unresolved.add(f"unresolved {use['source']} in {crate.root['name']}: is it hidden, or in a hidden module?")
        return None

    def exports(self, crate, scope, visiting=()):
        """Maps each (name, namespace) of a module or an enum to its (crate, item)."""
        if (crate, scope["id"]) in visiting:
            return {}
        [(kind, body)] = scope["inner"].items()
        named, globbed = {}, {}
        for item in (crate.items[id] for id in body["variants" if kind == "enum" else "items"]):
            use = item["inner"].get("use")
            target = self.resolve(crate, item) if use else (crate, item)
            if target is None:
                continue
            if use and use["is_glob"]:
                globbed |= self.exports(*target, (*visiting, (crate, scope["id"])))
            else:
                [target_kind] = target[1]["inner"]
                named[(use or item)["name"], NAMESPACES.get(target_kind, "type")] = target
        return globbed | named

    def facts(self, crate, item, path):
        """Yields (subject, value) for an item and everything reachable through it."""
        [(kind, body)] = item["inner"].items()
        if kind == "use":
            yield f"{path} (re-export)", body["source"]
            return
        # As in the lint `missing_docs`, the fields of a tuple need none.
        if not item["docs"] and not item["name"].isdigit():
            self.undocumented.add(path)
        if kind in ("struct_field", "macro"):
            yield f"{path} ({kind})", shape(body)
            return
        keys = ("sig", "header", "generics", "bounds", "type", "discriminant", "is_dyn_compatible")
        yield f"{path} ({kind})", {key: shape(body[key]) for key in keys if key in body}
        if kind == "module":
            for (name, _), target in self.exports(crate, item).items():
                yield from self.facts(*target, f"{path}::{name}")
            return

        ids = member_ids(kind, body)
        members = [crate.items[member] for member in ids if member is not None]
        if kind == "trait":
            yield f"{path} (required items)", sorted(m["name"] for m in members if is_required(m))
        elif kind in ("enum", "struct", "variant") and None not in ids and "non_exhaustive" not in item["attrs"]:
            yield f"{path} (exhaustive members)", [member["name"] for member in members]
        blocks = [crate.items[block]["inner"]["impl"] for block in body.get("impls", [])]
        if "impls" in body:
            blocks += self.foreign_impls[crate.keys.get(item["id"])]
        for block in blocks:
            trait = shape(block["trait"])
            if trait is None:
                members += [crate.items[member] for member in block["items"]]
            elif not (block["blanket_impl"] or block["is_negative"] or trait["path"] in UNSTABLE_TRAITS):
                yield f"{path} (impl {trait['path']})", [trait["args"], shape(block["for"])]
        for member in members:
            yield from self.facts(crate, member, f"{path}::{member['name']}")

    def lines(self, name):
        """One line for each fact of a crate: its subject, a tab, and its value."""
        found = self.facts(self.crates[name], self.crates[name].root, f"::{name}")
        lines = {f"{subject}\t{json.dumps(value, sort_keys=True, separators=(',', ':'))}" for subject, value in found}
        if self.unresolved:
            sys.exit("\n".join(sorted(self.unresolved)))
        return lines


def read_facts(path):
    version, *lines = lzma.decompress(Path(path).read_bytes()).decode().splitlines()
    return version, set(lines)


def subjects(lines):
    return {line.split("\t")[0] for line in lines}


def path_of(subject):
    return subject.split(" ")[0].removeprefix("::")


def in_facade(subject):
    """A subject of `purlin_client`, as `purlin` names it."""
    subject = re.sub(r"^::purlin_client(?=::(limits|types|protocol)\b)", "::purlin", subject)
    return subject.replace("::purlin_client", "::purlin::client", 1)


def record(workspace, facts_path):
    lines = [workspace.version, *sorted(workspace.lines("purlin")), ""]
    Path(facts_path).write_bytes(lzma.compress("\n".join(lines).encode()))


def check(workspace, facts_path):
    version, old = read_facts(facts_path)
    if version != workspace.version:
        print(f"{facts_path} has {version}, and this compiler writes {workspace.version}")
        return 3
    new = workspace.lines("purlin")
    present = subjects(new)
    for subject in sorted(subjects(old - new)):
        print("changed" if subject in present else "removed", subject)
    print(f"{Path(facts_path).name}: {len(old)} API facts, {len(old - new)} broken, {len(new - old)} added")
    return int(bool(old - new))


def leaks(workspace, facts_path, added_path):
    added = re.sub("#.*", "", Path(added_path).read_text()).split()
    exported = subjects(workspace.lines("purlin"))
    new = exported - subjects(read_facts(facts_path)[1])
    extra = {subject for subject in new if not any(fnmatchcase(path_of(subject), entry) for entry in added)}
    extra |= {subject for subject in subjects(workspace.lines("purlin_client")) if in_facade(subject) not in exported}
    # A trait impl has no visibility of its own.
    extra = {subject for subject in extra if " (impl " not in subject}
    # The members of a leaked item would only lengthen the list.
    paths = {path_of(subject) for subject in extra if not subject.endswith("(exhaustive members)")}
    outermost = sorted(subject for subject in extra if path_of(subject).rpartition("::")[0] not in paths)
    for subject in outermost:
        print("leaked", subject)
    print(f"{len(outermost)} unlisted exports")
    return int(bool(extra))


def undocumented(workspace):
    workspace.lines("purlin")
    for path in sorted(workspace.undocumented):
        print("undocumented", path)
    return int(bool(workspace.undocumented))


if __name__ == "__main__":
    command = {"record": record, "check": check, "leaks": leaks, "undocumented": undocumented}[sys.argv[1]]
    sys.exit(command(Workspace(sys.argv[2]), *sys.argv[3:]))
