"""An MCP server of revision 2026-07-28 with the tools, prompts and resources that the scenarios use.

It validates neither versions nor headers, and ignores subscription filters, so those checks test Tyr alone.
"""

import json
import queue
from contextlib import suppress
from http.server import BaseHTTPRequestHandler
from typing import Any

Json = dict[str, Any]

META = "io.modelcontextprotocol/"
CACHE = {"ttlMs": 0, "cacheScope": "private"}
PNG = "iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR42mNk+M9QDwADhgGAWjR9awAAAABJRU5ErkJggg=="
WAV = "UklGRiQAAABXQVZFZm10IBAAAAABAAEAQB8AAEAfAAABAAgAZGF0YQAAAAA="


class RpcError(Exception):
    def __init__(self, code: int, message: str, **data: object) -> None:
        self.error: Json = {"code": code, "message": message, "data": data}


def text(value: str) -> Json:
    return {"type": "text", "text": value}


def embedded(uri: str) -> Json:
    resource = {"uri": uri, "mimeType": "text/plain", "text": "embedded"}
    return {"type": "resource", "resource": resource}


def form(field: str, kind: str = "string") -> Json:
    schema = {"type": "object", "properties": {field: {"type": kind}}}
    params = {"message": f"Enter {field}.", "requestedSchema": schema}
    return {"method": "elicitation/create", "params": params}


IMAGE = {"type": "image", "data": PNG, "mimeType": "image/png"}
ROOTS = {"method": "roots/list", "params": {}}
SAMPLING = {
    "method": "sampling/createMessage",
    "params": {"messages": [{"role": "user", "content": text("Hi")}], "maxTokens": 9},
}
CONTENT = {
    "test_simple_text": [text("simple")],
    "test_image_content": [IMAGE],
    "test_audio_content": [{"type": "audio", "data": WAV, "mimeType": "audio/wav"}],
    "test_embedded_resource": [embedded("test://embedded-resource")],
    "test_multiple_content_types": [text("mixed"), IMAGE, embedded("test://mixed")],
}
ASKS = "test_input_required_result_"
# The input that a tool or prompt requests in each round.
ROUNDS: dict[str, list[Json]] = {
    f"{ASKS}elicitation": [{"user_name": form("name")}],
    f"{ASKS}sampling": [{"capital_question": SAMPLING}],
    f"{ASKS}list_roots": [{"client_roots": ROOTS}],
    f"{ASKS}request_state": [{"confirm": form("ok", "boolean")}],
    f"{ASKS}tampered_state": [{"confirm": form("ok", "boolean")}],
    f"{ASKS}multi_round": [{"step1": form("name")}, {"step2": form("color")}],
    f"{ASKS}multiple_inputs": [
        {"user_name": form("name"), "greeting": SAMPLING, "client_roots": ROOTS}
    ],
    f"{ASKS}capabilities": [{"elicitation": form("name"), "sampling": SAMPLING}],
    f"{ASKS}prompt": [{"user_context": form("context")}],
    "test_missing_capability": [{"greeting": SAMPLING}],
    "test_streaming_elicitation": [{"user_name": form("name")}],
}
SCHEMAS: dict[str, Json] = {
    "test_header": {
        "properties": {"region": {"type": "string", "x-mcp-header": "Region"}}
    },
    "json_schema_2020_12_tool": {
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "$defs": {"address": {"$anchor": "addressDef", "type": "object"}},
        "properties": {"address": {"$ref": "#/$defs/address"}},
        "allOf": [{"anyOf": [{"required": ["address"]}, {"maxProperties": 0}]}],
        "if": {"required": ["address"]},
        "then": {"minProperties": 1},
        "else": {"maxProperties": 0},
        "additionalProperties": False,
    },
}
TRIGGERS = {
    "test_trigger_tool_change": "tools",
    "test_trigger_prompt_change": "prompts",
}
NAMES = {
    "tools": [
        *CONTENT,
        *ROUNDS,
        *SCHEMAS,
        *TRIGGERS,
        "test_error_handling",
        "test_logging_tool",
        "test_tool_with_progress",
    ],
    "prompts": [
        "test_simple_prompt",
        "test_prompt_with_arguments",
        "test_prompt_with_embedded_resource",
        "test_prompt_with_image",
        f"{ASKS}prompt",
    ],
}
RESOURCES = {
    "test://static-text": {"mimeType": "text/plain", "text": "static"},
    "test://static-binary": {"mimeType": "image/png", "blob": PNG},
}
# Each subscription receives the names of the lists that have changed.
subscriptions: list[queue.SimpleQueue[str]] = []


def missing_input(params: Json) -> Json | None:
    """Returns the next request for input, or None if the client has sent all of it."""
    name = params["name"]
    if name not in ROUNDS:
        return None
    states = [f"round-{index}" for index in range(len(ROUNDS[name]))]
    state = params.get("requestState", states[0])
    if state not in states:
        raise RpcError(-32602, "invalid requestState")
    index = states.index(state)
    responses = params.get("inputResponses") or {}
    if all(isinstance(responses.get(key), dict) for key in ROUNDS[name][index]):
        index += 1
    if index == len(states):
        return None
    requests = ROUNDS[name][index]
    declared = params["_meta"][f"{META}clientCapabilities"]
    needed = {key: it["method"].split("/")[0] for key, it in requests.items()}
    possible = {key: it for key, it in requests.items() if needed[key] in declared}
    if not possible:
        required: Json = {capability: {} for capability in needed.values()}
        raise RpcError(-32021, "missing capability", requiredCapabilities=required)
    return {
        "resultType": "input_required",
        "inputRequests": possible,
        "requestState": states[index],
    }


def call_tool(params: Json) -> Json:
    name = params["name"]
    if changed := TRIGGERS.get(name):
        NAMES[changed].append(f"test_added_{len(NAMES[changed])}")
        for subscription in subscriptions:
            subscription.put(changed)
    received = text(f"state-ok {json.dumps(params.get('inputResponses'))}")
    content = CONTENT.get(name, [received])
    return {"content": content, "isError": name == "test_error_handling"}


def get_prompt(params: Json) -> Json:
    arguments = params.get("arguments") or {}
    content = [text(f"arguments: {json.dumps(arguments)}")]
    if "resourceUri" in arguments:
        content.append(embedded(arguments["resourceUri"]))
    if params["name"] == "test_prompt_with_image":
        content.append(IMAGE)
    return {"messages": [{"role": "user", "content": it} for it in content]}


def read_resource(uri: str) -> Json:
    if uri.startswith("test://template/"):
        return {"uri": uri, "mimeType": "text/plain", "text": uri}
    if uri not in RESOURCES:
        raise RpcError(-32602, "no such resource", uri=uri)
    return {"uri": uri, **RESOURCES[uri]}


def entry(name: str, **fields: object) -> Json:
    return {"name": name, "description": "A fixture.", **fields}


def result(method: str, params: Json) -> Json:
    match method:
        case "server/discover":
            lists = {it: {"listChanged": True} for it in NAMES}
            return {
                "supportedVersions": ["2026-07-28"],
                "capabilities": {**lists, "resources": {}, "completions": {}},
                **CACHE,
            }
        case "tools/list":
            tools = [
                entry(it, inputSchema={"type": "object", **SCHEMAS.get(it, {})})
                for it in NAMES["tools"]
            ]
            return {"tools": tools, **CACHE}
        case "prompts/list":
            return {"prompts": [entry(it) for it in NAMES["prompts"]], **CACHE}
        case "resources/list":
            return {"resources": [entry(it, uri=it) for it in RESOURCES], **CACHE}
        case "resources/templates/list":
            template = entry("data", uriTemplate="test://template/{id}/data")
            return {"resourceTemplates": [template], **CACHE}
        case "resources/read":
            return {"contents": [read_resource(params["uri"])], **CACHE}
        case "tools/call":
            return missing_input(params) or call_tool(params)
        case "prompts/get":
            return missing_input(params) or get_prompt(params)
        case "completion/complete":
            return {"completion": {"values": ["tested"]}}
    raise RpcError(-32601, "no such method")


class FixtureServer(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        request = json.loads(self.rfile.read(int(self.headers["content-length"])))
        if "id" not in request:
            return self.start(202, "application/json")
        method, params = request["method"], request.get("params", {})
        if method == "subscriptions/listen":
            return self.listen(request["id"], params["notifications"])
        try:
            complete = {"resultType": "complete", **result(method, params)}
        except RpcError as refused:
            status = {-32601: 404, -32021: 400}.get(refused.error["code"], 200)
            self.start(status, "application/json")
            message = {"jsonrpc": "2.0", "id": request["id"], "error": refused.error}
            self.wfile.write(json.dumps(message).encode())
            return None
        self.start(200, "text/event-stream")
        token = params["_meta"].get("progressToken")
        if params.get("name") == "test_tool_with_progress" and token is not None:
            for progress in (0, 50, 100):
                step = {"progressToken": token, "progress": progress, "total": 100}
                self.event(method="notifications/progress", params=step)
        return self.event(id=request["id"], result=complete)

    def listen(self, request_id: object, wanted: Json) -> None:
        changes: queue.SimpleQueue[str] = queue.SimpleQueue()
        subscriptions.append(changes)
        tag = {"_meta": {f"{META}subscriptionId": request_id}}
        self.start(200, "text/event-stream")
        self.event(
            method="notifications/subscriptions/acknowledged",
            params={"notifications": wanted, **tag},
        )
        with suppress(ConnectionError):
            while changed := changes.get():
                self.event(method=f"notifications/{changed}/list_changed", params=tag)

    def start(self, status: int, content_type: str) -> None:
        self.send_response_only(status)
        self.send_header("content-type", content_type)
        self.end_headers()

    def event(self, **fields: object) -> None:
        message = json.dumps({"jsonrpc": "2.0", **fields})
        self.wfile.write(f"data: {message}\n\n".encode())
