"""The configuration reference, from the JSON Schema, which has the comments of the Rust types."""

import json
import re
from collections import Counter
from collections.abc import Iterator

from page import ROOT, Json, code, table

SCHEMA: Json = json.loads((ROOT / "conf/tyr.schema.json").read_text())

# A type is known by a part of its pattern.
PATTERNS = {"|never)": "period", "(ms|": "duration", "KiB": "size", "[Tt ]": "time"}


def references(node: Json, path: str) -> Iterator[tuple[str, str]]:
    """Yields the path and the name of each object type of a field."""
    name = node.get("$ref", "").rpartition("/")[2]
    if "properties" in SCHEMA["$defs"].get(name, {}):
        yield path, name
    for key, suffix in (("items", "[]"), ("additionalProperties", ".*")):
        if isinstance(node.get(key), dict):
            yield from references(node[key], path + suffix)
    for alternative in node.get("anyOf", []):
        yield from references(alternative, path)


def children(node: Json, prefix: str = "") -> Iterator[tuple[str, str]]:
    for name, field in node.get("properties", {}).items():
        yield from references(field, prefix + name)


def headings() -> dict[str, str]:
    """Names each type by its path, or by its own name if several fields have it."""
    nodes = [SCHEMA, *SCHEMA["$defs"].values()]
    uses = Counter(name for node in nodes for _, name in children(node))
    found = {}

    def visit(node: Json, prefix: str) -> None:
        for path, name in children(node, prefix):
            found[name] = name if uses[name] > 1 else path
            visit(SCHEMA["$defs"][name], f"{found[name]}.")

    visit(SCHEMA, "")
    return dict(sorted(found.items(), key=lambda it: (it[1][0].isupper(), it[1])))


HEADINGS = headings()


def resolved(node: Json) -> Json:
    name = node.get("$ref", "").rpartition("/")[2]
    return {**SCHEMA["$defs"].get(name, {}), **node}


def type_of(node: Json) -> str:
    if heading := HEADINGS.get(node.get("$ref", "").rpartition("/")[2]):
        anchor = re.sub(r"\W", "", heading.lower())
        return f"[{'object' if '.' in heading or heading.islower() else heading}](#{anchor})"
    node = resolved(node)
    if "const" in node or "enum" in node:
        return code(*node.get("enum", [node.get("const")]))
    if alternatives := node.get("oneOf") or node.get("anyOf"):
        return ", ".join(map(type_of, alternatives))
    if node["type"] == "array":
        return f"list of {type_of(node['items'])}"
    if isinstance(node.get("additionalProperties"), dict):
        return f"map of {type_of(node['additionalProperties'])}"
    for part, name in PATTERNS.items():
        if part in node.get("pattern", ""):
            return name
    if node["type"] == ["string", "number"]:
        return "decimal"
    if "maximum" in node:
        return f"{node['type']}, {node['minimum']}–{node['maximum']:,}"
    kinds = node["type"] if isinstance(node["type"], list) else [node["type"]]
    reference = " (*ref*)" if "env.NAME" in node.get("$comment", "") else ""
    return " or ".join(kinds).replace("array", "list") + reference


def written(value: object) -> str:
    """Returns a default as an operator would write it."""
    text = value if isinstance(value, str) else json.dumps(value)
    return re.sub(r"(\d{4,})KiB", lambda it: f"{int(it[1]) / 1024:g}MiB", text)


def row(name: str, field: Json, is_required: bool) -> list[str]:
    text = " ".join(field.get("description", "").split())
    default = "`false`" if field.get("type") == "boolean" else ""
    if field.get("default", []) != [] and not isinstance(field["default"], dict):
        default = code(written(field["default"]))
    elif stated := re.search(r"(?:; d|\. D)efault: (.*?)(?=\.( |$))", text):
        text, default = text.replace(stated[0], ""), stated[1]
    for value in resolved(field.get("items", field)).get("oneOf", []):
        if "const" in value and "description" in value:
            text += f"<br>`{value['const']}`: {value['description']}"
    if "maxItems" in field:
        text += f" At most {field['maxItems']:,} items."
    return [code(name), type_of(field), "required" if is_required else default, text]


def fields(node: Json) -> str:
    required = node.get("required", [])
    names = sorted(node["properties"], key=lambda name: name not in required)
    rows = (row(name, node["properties"][name], name in required) for name in names)
    return table(["field", "type", "default", "description"], rows)


def page() -> Iterator[str]:
    yield "# Configuration reference"
    yield (
        "[Configuration files](../configuration.md) describes the format and the types. "
        "A field that is marked *ref* accepts `env.NAME` and `file.PATH`."
    )
    yield fields(SCHEMA)
    for name, heading in HEADINGS.items():
        yield f"{'###' if '.' in heading else '##'} `{heading}`"
        yield SCHEMA["$defs"][name]["description"]
        yield fields(SCHEMA["$defs"][name])
