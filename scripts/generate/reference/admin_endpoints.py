"""The endpoints of the admin API, from the OpenAPI description of a running node."""

import json
import socket
import subprocess
import tempfile
import urllib.request
from collections.abc import Iterator
from pathlib import Path

from page import TYR, Json, code, table

TOKEN = "token-of-the-reference"


def description() -> Json:
    with (
        socket.create_server(("127.0.0.1", 0)) as first,
        socket.create_server(("127.0.0.1", 0)) as second,
    ):
        data, admin = (f"127.0.0.1:{it.getsockname()[1]}" for it in (first, second))
    configuration = {
        "version": 1,
        "server": {"listen": data, "admin_listen": admin},
        "admin": {"tokens": [{"name": "me", "role": "viewer", "value": TOKEN}]},
    }
    request = urllib.request.Request(
        f"http://{admin}/api/openapi.json", headers={"authorization": f"Bearer {TOKEN}"}
    )
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "tyr.yaml").write_text(json.dumps(configuration))
        with subprocess.Popen(
            [TYR, "serve"], cwd=directory, env={}, stdout=subprocess.PIPE
        ) as node:
            try:
                if not any(b'"message":"ready"' in line for line in node.stdout or []):
                    raise RuntimeError("the node did not start")
                with urllib.request.urlopen(request, timeout=60) as response:
                    return dict(json.load(response))
            finally:
                node.kill()


def inputs(operation: Json, schemas: Json) -> Iterator[list[str]]:
    for it in operation.get("parameters", []):
        if it["in"] != "path":
            yield [code(it["name"]), it["in"], it.get("description", "")]
    for content in operation.get("requestBody", {}).get("content", {}).values():
        body = schemas.get(content["schema"].get("$ref", "").rpartition("/")[2], {})
        for name, field in body.get("properties", {}).items():
            place = "body, required" if name in body.get("required", []) else "body"
            yield [code(name), place, field.get("description", "")]


def endpoint(title: str, operation: Json, schemas: Json) -> Iterator[str]:
    permission = code(operation.get("x-right")) or "none"
    yield f"### `{title}`"
    yield f"{operation['summary']} Permission: {permission}."
    yield table(["name", "in", "description"], inputs(operation, schemas))


def page() -> Iterator[str]:
    document = description()
    paths, schemas = document["paths"], document["components"]["schemas"]
    kinds = [path.split("/")[2] for path in paths if "put" in paths[path]]
    yield "# Admin API reference"
    yield "[Admin API](../admin-api.md) has examples. `GET /api/openapi.json` also describes the responses."
    yield "## Entities"
    yield f"`{{kind}}` is one of {code(*kinds)}. Bodies have the fields of the [configuration](configuration.md)."
    for path in ("/api/teams", "/api/teams/{name}"):
        for method, operation in paths[path].items():
            for block in endpoint(f"{method.upper()} {path}", operation, {}):
                yield block.replace("teams", "{kind}")
    yield "These two kinds have no section in the configuration file:"
    for path in ("/api/limit-overrides", "/api/mcp-approvals"):
        yield from endpoint(f"POST {path}", paths[path]["post"], schemas)
    yield "## Other endpoints"
    for path in paths:
        if path.removeprefix("/api/").removesuffix("/{name}") not in kinds:
            for method, operation in paths[path].items():
                yield from endpoint(f"{method.upper()} {path}", operation, schemas)
