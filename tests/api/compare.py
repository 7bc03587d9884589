"""Finds breaking changes of the public Rust API.

    compare.py record RUSTDOC_JSON FACTS    saves the facts that a caller can rely on
    compare.py check RUSTDOC_JSON FACTS     lists the saved facts that no longer hold

`check` exits with 3 if the facts come from another version of rustdoc's format. Unlike
cargo-semver-checks, it also compares the types of parameters and fields: by name, not by module.
"""

import json
import lzma
import sys
from pathlib import Path

UNSTABLE_TRAITS = {"Freeze", "UnsafeUnpin"}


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
    if kind in ("trait", "module"):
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


def facts(index, item, parent, name=None):
    """Yields (subject, value) for an item and everything reachable through it."""
    [(kind, body)] = item["inner"].items()
    if kind == "use":
        if str(body["id"]) in index:
            yield from facts(index, index[str(body["id"])], parent, body["name"])
        else:
            yield f"{parent}::{body['name']} (re-export)", body["source"]
        return
    path = f"{parent}::{name or item['name']}"
    if kind in ("struct_field", "macro"):
        yield f"{path} ({kind})", shape(body)
        return
    keys = ("sig", "header", "generics", "bounds", "type", "discriminant", "is_dyn_compatible")
    yield f"{path} ({kind})", {key: shape(body[key]) for key in keys if key in body}

    ids = member_ids(kind, body)
    members = [index[str(member)] for member in ids if member is not None]
    if kind == "trait":
        yield f"{path} (required items)", sorted(m["name"] for m in members if is_required(m))
    elif kind in ("enum", "struct", "variant") and None not in ids and "non_exhaustive" not in item["attrs"]:
        yield f"{path} (exhaustive members)", [member["name"] for member in members]
    for block in (index[str(block)]["inner"]["impl"] for block in body.get("impls", [])):
        trait = shape(block["trait"])
        if trait is None:
            members += [index[str(member)] for member in block["items"]]
        elif not (block["blanket_impl"] or block["is_negative"] or trait["path"] in UNSTABLE_TRAITS):
            yield f"{path} (impl {trait['path']})", [trait["args"], shape(block["for"])]
    for member in members:
        yield from facts(index, member, path)


def load(path):
    """The format's version, and one line for each fact: its subject, a tab, and its value."""
    crate = json.loads(Path(path).read_text())
    found = facts(crate["index"], crate["index"][str(crate["root"])], "")
    lines = {f"{subject}\t{json.dumps(value, sort_keys=True, separators=(',', ':'))}" for subject, value in found}
    return f"rustdoc format {crate['format_version']}", lines


def record(json_path, facts_path):
    version, lines = load(json_path)
    Path(facts_path).write_bytes(lzma.compress("\n".join([version, *sorted(lines), ""]).encode()))


def check(json_path, facts_path):
    version, new = load(json_path)
    old_version, *lines = lzma.decompress(Path(facts_path).read_bytes()).decode().splitlines()
    if old_version != version:
        print(f"{facts_path} has {old_version}, and this compiler writes {version}")
        return 3
    old = set(lines)
    subjects = {line.split("\t")[0] for line in new}
    for subject in sorted(line.split("\t")[0] for line in old - new):
        print("changed" if subject in subjects else "removed", subject)
    print(f"{Path(facts_path).name}: {len(old)} API facts, {len(old - new)} broken, {len(new - old)} added")
    return int(bool(old - new))


if __name__ == "__main__":
    sys.exit({"record": record, "check": check}[sys.argv[1]](*sys.argv[2:]))
