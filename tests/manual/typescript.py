"""The console's `api.d.ts`: the schemas of the OpenAPI description as TypeScript declarations."""

import json
from collections.abc import Iterator
from typing import Any

PRIMITIVES = {"string": "string", "integer": "number", "number": "number", "boolean": "boolean", "null": "null"}
# A schema with one of these would get a type that is too wide.
UNSUPPORTED = {"not", "if", "dependentSchemas", "$dynamicRef"}


def declarations(description: Any) -> str:
    """One type for each named schema, in the namespace `Api`."""
    lines = []
    for name, schema in sorted(description["components"]["schemas"].items()):
        if "properties" in schema and not {"oneOf", "anyOf", "allOf", "$ref"} & schema.keys():
            lines += [f"interface {name} {{", *(f"  {member};" for member in _members(schema)), "}"]
        else:
            lines.append(f"type {name} = {_type(schema)};")
    return "\n".join(["declare namespace Api {", *(f"  {line}" for line in lines), "}"])


def _members(schema: Any) -> Iterator[str]:
    for name, field in sorted(schema["properties"].items()):
        optional = "" if name in schema.get("required", []) else "?"
        yield f"{name if name.isidentifier() else json.dumps(name)}{optional}: {_type(field)}"


def _type(schema: Any) -> str:
    if isinstance(schema, bool):
        return "unknown" if schema else "never"
    if unsupported := UNSUPPORTED & schema.keys():
        raise ValueError(f"no TypeScript form for {sorted(unsupported)}")
    if "const" in schema:
        return json.dumps(schema["const"])
    if "enum" in schema:
        return " | ".join(map(json.dumps, schema["enum"]))
    parts = [_type(part) for part in schema.get("allOf", [])]
    if "$ref" in schema:
        parts.append(schema["$ref"].rpartition("/")[2])
    if variants := schema.get("oneOf") or schema.get("anyOf"):
        parts.append(" | ".join(map(_type, variants)))
    if kinds := schema.get("type"):
        parts.append(" | ".join(_of_kind(kind, schema) for kind in ([kinds] if isinstance(kinds, str) else kinds)))
    return parts[0] if len(parts) == 1 else " & ".join(f"({part})" for part in parts) or "unknown"


def _of_kind(kind: str, schema: Any) -> str:
    if kind == "array":
        if "prefixItems" in schema:
            return f"[{', '.join(map(_type, schema['prefixItems']))}]"
        item = _type(schema.get("items", True))
        return f"{item}[]" if item.isidentifier() else f"({item})[]"
    if kind == "object":
        if "properties" in schema:
            return f"{{ {'; '.join(_members(schema))} }}"
        values = [*schema.get("patternProperties", {}).values()] or [schema.get("additionalProperties", True)]
        return f"{{ [key: string]: {' | '.join(map(_type, values))} }}"
    return PRIMITIVES[kind]
