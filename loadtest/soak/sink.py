"""The servers that Tyr calls besides providers: MCP, a guardrail, a collector and a webhook."""

import contextlib
from collections.abc import AsyncIterator

import harness
from aiohttp import web
from conservation.ledger import Usage

from soak.configuration import TOOL_FEE, Json
from soak.evidence import Bill, Evidence

NOTE = "the note"
EFFECTS = ("traces", "metrics", "alert firing", "alert resolved", "guardrail service")
MCP_RESULTS: dict[str, Json] = {
    "initialize": {
        "protocolVersion": "2025-06-18",
        "capabilities": {"tools": {}},
        "serverInfo": {"name": "notes", "version": "1"},
    },
    "ping": {},
    "tools/list": {"tools": [{"name": "find", "inputSchema": {"type": "object"}}]},
    "tools/call": {"content": [{"type": "text", "text": NOTE}]},
}


@contextlib.asynccontextmanager
async def serving(evidence: Evidence) -> AsyncIterator[str]:
    """Yields the URL."""

    async def mcp(request: web.Request) -> web.Response:
        message = await request.json()
        if "id" not in message:
            return web.Response(status=202)
        if message["method"] == "tools/call":
            visit = evidence.visits[message["params"]["arguments"]["visit"]]
            visit.bills.append(Bill(Usage(0, 0, TOOL_FEE, TOOL_FEE)))
        reply = {"jsonrpc": "2.0", "id": message["id"]}
        if message["method"] in MCP_RESULTS:
            reply["result"] = MCP_RESULTS[message["method"]]
        else:
            reply["error"] = {"code": -32601, "message": "no such method"}
        return web.json_response(reply)

    async def guardrail(request: web.Request) -> web.Response:
        await request.read()
        evidence.effects["guardrail service"] += 1
        return web.json_response({"action": "NONE"})

    async def collect(request: web.Request) -> web.Response:
        await request.read()
        evidence.effects[request.match_info["signal"]] += 1
        return web.Response(content_type="application/x-protobuf")

    async def alert(request: web.Request) -> web.Response:
        message = await request.json()
        evidence.effects[f"alert {message['status']}"] += 1
        return web.Response()

    app = web.Application(client_max_size=32 << 20)
    app.router.add_post("/mcp", mcp)
    app.router.add_post("/guardrail/{path:.*}", guardrail)
    app.router.add_post("/v1/{signal}", collect)
    app.router.add_post("/alerts", alert)
    runner, port = web.AppRunner(app, shutdown_timeout=1), harness.free_port()
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", port).start()
    try:
        yield harness.origin(port)
    finally:
        await runner.cleanup()
