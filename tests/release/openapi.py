"""The admin API as lines, from its OpenAPI description. The server routes by the table that generates the description."""

import json


def lines(description):
    """Each operation with its status, right, parameters and fields. The names of schemas are left out."""
    schemas = description["components"]["schemas"]
    for path, operations in description["paths"].items():
        for method, operation in operations.items():
            name = f"{method.upper()} {path}"
            anybody = "nothing" if operation.get("security") == [] else "a login"
            yield f"{name} needs {operation.get('x-polder-right', anybody)}"
            yield from (f"{name} {item['in']} {item['name']}" for item in operation.get("parameters", []))
            bodies = [(f"{name} request", operation.get("requestBody", {}), True)]
            for status, response in operation["responses"].items():
                # All errors have the same body.
                bodies.append((f"{name} {status}" if status < "300" else "error", response, False))
            for prefix, body, is_request in bodies:
                if body:
                    yield " ".join([prefix, *body.get("content", {})])
                for content in body.get("content", {}).values():
                    yield from _fields(schemas, f"{prefix} ", content["schema"], is_request)


def _fields(schemas, path, schema, is_request):
    """Types and constants. A request's optional fields get a line, so that none can become required."""
    if not isinstance(schema, dict):
        return
    if "$ref" in schema:
        name = schema["$ref"].rpartition("/")[2]
        # A recursive schema is expanded once.
        yield from _fields(schemas | {name: None}, path, schemas[name], is_request)
    types = schema.get("type", [])
    for kind in [types] if isinstance(types, str) else types:
        if kind != "null" and not path.endswith(" "):
            yield f"{path}: {kind}"
    constants = [schema["const"]] if "const" in schema else schema.get("enum", [])
    yield from (f"{path} = {json.dumps(constant)}" for constant in constants)
    children = [(path, variant) for key in ("oneOf", "anyOf", "allOf") for variant in schema.get(key, [])]
    children += [(f"{path}[]", item) for item in [schema.get("items"), *schema.get("prefixItems", [])]]
    values = [schema.get("additionalProperties"), *schema.get("patternProperties", {}).values()]
    children += [(f"{path}.*", value) for value in values]
    for name, child in schema.get("properties", {}).items():
        children.append((f"{path}.{name}", child))
        if child is True or not child.keys() - {"description", "default"}:
            yield f"{path}.{name}: any"
        if is_request and name not in schema.get("required", []):
            yield f"{path}.{name} is optional"
    for below, child in children:
        yield from _fields(schemas, below, child, is_request)
