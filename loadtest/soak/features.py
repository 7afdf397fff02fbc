"""One client for each feature. It returns its outcome, or fails if the feature has no effect."""

import asyncio
import json
import random
import re
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

import aiohttp

from soak.configuration import Json, key_value
from soak.deployment import Deployment, Failed
from soak.evidence import SITE, STEADY, Visit
from soak.judge import CLOSED_IDLE, CUTS
from soak.sink import NOTE

CHAT = "/v1/chat/completions"
ADDRESS = "ann@clinic.example.com"
USERS = 50
# Mock directives that fail an attempt before its first output.
EARLY_FAULTS = (
    "status=500",
    "status=529",
    "reset_before_head",
    "cut_after=1",
    "error_after=1",
    "half_event_after=1",
    "hang",
)
REPORTS = (
    "/",
    "/usage",
    "/requests",
    "/limits",
    "/cluster",
    "/sites",
    "/audit",
    "/config/virtual-keys",
    "/api/usage/summary?group_by=key",
    "/api/usage/latency",
    "/api/usage?limit=50",
    "/api/limits/shares",
    "/api/status",
    "/metrics",
)


class Reply(NamedTuple):
    status: int
    headers: Mapping[str, str]
    text: str

    def expect(self, part: str = "", status: int = 200) -> "Reply":
        if self.status != status or part not in self.text:
            ending = self.text[-300:]
            raise Failed(
                f"expected {status} with {part!r}, got {self.status}: {ending}"
            )
        return self


@dataclass
class Client:
    deployment: Deployment
    number: int
    visit: Visit
    draw: random.Random
    # The mock directives of a present outage of the flaky provider.
    outage: str

    def __post_init__(self) -> None:
        self.node = self.deployment.nodes[self.visit.node]
        self.text = f"{self.number} " + "word " * self.draw.randint(1, 400)
        self.pace = f"tokens={self.draw.randint(3, 20)} ttft={self.draw.randint(0, 400)} token_ms=20"

    def headers(self, mock: str = "") -> dict[str, str]:
        headers = {
            "authorization": f"Bearer {key_value(self.visit.key)}",
            "x-tyr-tags": f"n={self.number}",
            "x-tyr-user": f"user-{self.number % USERS}",
            "x-request-number": str(self.number),
            "x-mock": f"{self.pace} {mock}",
        }
        # A restart can close an idle connection just as a request is sent on it.
        may_stay = self.visit.node == STEADY and self.number % 2
        return headers if may_stay else headers | {"connection": "close"}

    def body(self, model: str = "steady/small", **fields: object) -> Json:
        messages = [{"role": "user", "content": self.text}]
        return {"model": model, "max_tokens": 300, "messages": messages, **fields}

    async def send(
        self,
        path: str,
        body: Json | aiohttp.FormData | None,
        mock: str = "",
        headers: Mapping[str, str] | None = None,
    ) -> Reply:
        """Without a body, the method is GET."""
        if isinstance(body, dict):
            self.visit.sent_bytes = len(json.dumps(body))
            if body.get("model") == "chat":
                mock = self.outage or mock
        async with self.deployment.http.request(
            "GET" if body is None else "POST",
            self.node.url + path,
            json=body if isinstance(body, dict) else None,
            data=None if isinstance(body, dict) else body,
            headers={**self.headers(mock), **(headers or {})},
        ) as response:
            return Reply(response.status, response.headers, await response.text())


async def unary(client: Client, model: str = "chat") -> str:
    (await client.send(CHAT, client.body(model))).expect("finish_reason")
    return "served"


async def stream(client: Client, model: str = "chat", mock: str = "") -> str:
    (await client.send(CHAT, client.body(model, stream=True), mock)).expect("[DONE]")
    return "served"


async def large_prompt(client: Client) -> str:
    client.text += "word " * 20_000
    return await stream(client, "steady/small")


async def from_anthropic(client: Client) -> str:
    body = client.body("chat", stream=True)
    (await client.send("/v1/messages", body)).expect("message_stop")
    return "served"


async def from_gemini(client: Client) -> str:
    path = "/genai/v1beta/models/large:generateContent"
    body = {"contents": [{"role": "user", "parts": [{"text": client.text}]}]}
    (await client.send(path, body)).expect("candidates")
    return "served"


async def embeddings(client: Client) -> str:
    body = {"model": "vectors", "input": client.text, "dimensions": 16}
    (await client.send("/v1/embeddings", body)).expect("embedding")
    return "served"


async def leaver(client: Client) -> str:
    """The end user whom the operator erases again and again."""
    (await client.send(CHAT, client.body(), headers={"x-tyr-user": "leaver"})).expect()
    return "served"


async def failover(client: Client) -> str:
    body, fault = client.body("chat", stream=True), client.draw.choice(EARLY_FAULTS)
    reply = await client.send(CHAT, body, fault, {"x-tyr-attempts": "1"})
    if "spare" not in reply.expect("[DONE]").headers["x-tyr-attempts"]:
        raise Failed(f"no failover after {fault}: {reply.headers['x-tyr-attempts']}")
    return "served"


async def broken_stream(client: Client) -> str:
    body = client.body("chat", stream=True)
    reply = await client.send(CHAT, body, "tokens=20 cut_after=10")
    if "[DONE]" in reply.expect().text:
        return "served"
    reply.expect('"error"')
    return "broken"


async def disconnect(client: Client, model: str) -> str:
    body = client.body(model, stream=True)
    client.visit.sent_bytes = len(json.dumps(body))
    async with client.deployment.http.post(
        client.node.url + CHAT, json=body, headers=client.headers("tokens=40")
    ) as response:
        first = await response.content.readline()
        Reply(response.status, response.headers, first.decode()).expect("data:")
        response.close()
    # With `on_disconnect: complete`, the record must still be exact. Tyr writes it later.
    client.visit.has_left = model != "claude/small"
    if not client.visit.has_left:
        await asyncio.sleep(1)
    return "left"


async def limited(client: Client, model: str = "steady/small") -> str:
    reply = await client.send(CHAT, client.body(model, max_tokens=20))
    if reply.status == 429 and "x-tyr-limit" in reply.headers:
        return "refused"
    reply.expect("finish_reason")
    return "served"


async def strict(client: Client) -> str:
    reply = await client.send(CHAT, client.body("large", max_tokens=20))
    if reply.status == 429 and "x-tyr-limit" in reply.headers:
        return "refused"
    if reply.status == 503 and "node_quota_used" in reply.text:
        return "without a lease"
    reply.expect("finish_reason")
    return "served"


async def queue(client: Client) -> str:
    sending = (client.send(CHAT, client.body(), "ttft=400") for _ in range(2))
    timings = [
        r.expect().headers["server-timing"] for r in await asyncio.gather(*sending)
    ]
    waits = re.findall(r"tyr;dur=([\d.]+)", " ".join(timings))
    return "delayed" if max(map(float, waits)) > 300 else "served"


async def routing_rule(client: Client) -> str:
    reply = await client.send(CHAT, client.body(), headers={"x-tier": "premium"})
    reply.expect('"large"')
    return "served"


async def echo(client: Client, expected: str) -> str:
    """The mock repeats a tool's result. `Books` checks that it never sees the address."""
    function = {"name": "find", "arguments": "{}"}
    call = {"id": "call_1", "type": "function", "function": function}
    body = client.body(stream=client.draw.random() < 0.5)
    body["messages"] += [
        {"role": "assistant", "tool_calls": [call]},
        {
            "role": "tool",
            "tool_call_id": "call_1",
            "content": f"write to {ADDRESS} now",
        },
    ]
    reply = (await client.send(CHAT, body)).expect()
    text = "".join(re.findall(r'"content":\s*"([^"]*)"', reply.text))
    reply._replace(text=text).expect(expected)
    return "served"


async def block(client: Client) -> str:
    client.text += ADDRESS
    (await client.send(CHAT, client.body())).expect("guardrail_blocked", 400)
    return "refused"


async def content_log(client: Client) -> str:
    reply = (await client.send(CHAT, client.body())).expect()
    client.visit.ended = time.monotonic()
    path = f"/api/requests/{reply.headers['x-request-id']}/content"
    # A site keeps its content to itself.
    reader = client.deployment.nodes[SITE if client.visit.node == SITE else STEADY]
    for _ in range(15):
        await asyncio.sleep(2)
        with suppress(Failed, aiohttp.ClientError):
            if client.text in await client.deployment.admin(reader, path):
                return "served"
    # Tyr may drop content, for example in the seconds before a crash.
    if client.deployment.crashed_at > client.visit.begun:
        return "dropped"
    raise Failed("the content was not stored within 30 s")


async def cache(client: Client) -> str:
    body = client.body(stream=client.draw.random() < 0.5)
    (await client.send(CHAT, body)).expect()
    reply = (await client.send(CHAT, body)).expect()
    return "hit" if "hit" in reply.headers["cache-status"] else "served"


async def prompt(client: Client) -> str:
    body = client.body(prompt={"variables": {"name": f"guest {client.number}"}})
    reply = await client.send(CHAT, body, headers={"x-tyr-prompt": "greeting"})
    return reply.expect().headers["x-tyr-prompt"]


async def tool_loop(client: Client) -> str:
    mock = f"""tool=notes__find args='{{"visit":{client.number}}}'"""
    (await client.send(CHAT, client.body(), mock)).expect(f"done: {NOTE}")
    return "served"


async def tool_call(client: Client) -> str:
    params = {"name": "notes__find", "arguments": {"visit": client.number}}
    body = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params}
    accept = {"accept": "application/json, text/event-stream"}
    (await client.send("/mcp", body, headers=accept)).expect(NOTE)
    return "served"


async def stored_response(client: Client) -> str:
    body = {"model": "steady/small", "input": client.text, "store": True}
    name = json.loads((await client.send("/v1/responses", body)).expect().text)["id"]
    (await client.send(f"/v1/responses/{name}", None)).expect("completed")
    return "served"


async def batch(client: Client) -> str:
    """Never fetches the result: Tyr must charge it by itself."""
    line = {
        "custom_id": "a",
        "method": "POST",
        "url": CHAT,
        "body": client.body("large"),
    }
    form = aiohttp.FormData({"purpose": "batch"})
    form.add_field("file", json.dumps(line).encode(), filename="requests.jsonl")
    file = json.loads((await client.send("/v1/files", form)).expect().text)
    order = {
        "input_file_id": file["id"],
        "endpoint": CHAT,
        "completion_window": "24h",
        "metadata": {"visit": str(client.number)},
    }
    (await client.send("/v1/batches", order)).expect("in_progress")
    return "served"


async def websocket(client: Client) -> str:
    url, headers = client.node.url + "/v1/responses", client.headers()
    headers.pop("connection", None)
    message = {"type": "response.create", "model": "steady/small", "input": client.text}
    async with client.deployment.http.ws_connect(url, headers=headers) as socket:
        for _ in range(2):
            await socket.send_json(message | {"store": False})
            event: Json = {"type": ""}
            while event["type"] != "response.completed":
                frame = await socket.receive(timeout=60)
                # A stopping node closes idle sockets, and that can cross the next message.
                if frame.data == aiohttp.WSCloseCode.GOING_AWAY and not event["type"]:
                    return CLOSED_IDLE
                if frame.type != aiohttp.WSMsgType.TEXT:
                    raise Failed(f"the WebSocket ended: {frame}")
                if (event := frame.json())["type"] == "error":
                    raise Failed(frame.data)
    return "served"


async def report(client: Client) -> str:
    await client.deployment.admin(client.node, client.draw.choice(REPORTS))
    return "read"


class Feature(NamedTuple):
    use: Callable[[Client], Awaitable[str]]
    key: str = "plain"
    weight: float = 1
    # What must happen in each half of the run.
    outcomes: tuple[str, ...] = ("served",)
    # The faults during which it may fail.
    excuses: tuple[str, ...] = ()
    at_site: bool = True


BOTH = ("served", "refused")
STORE = ("postgres_crash",)
# Streams of the alias `chat` have the excuse `CUTS`, because one that has begun cannot fail over.
FEATURES = {
    "unary": Feature(unary, weight=3),
    "stream": Feature(stream, weight=3, excuses=CUTS),
    "long stream": Feature(
        partial(stream, model="steady/small", mock="tokens=30 token_ms=300")
    ),
    "large prompt": Feature(large_prompt, "restored", weight=0.2),
    "Anthropic client": Feature(from_anthropic, excuses=CUTS),
    "Anthropic provider": Feature(partial(stream, model="claude/small")),
    "Gemini client": Feature(from_gemini),
    "embeddings": Feature(embeddings),
    "failover": Feature(failover, weight=0.5, excuses=CUTS),
    "broken stream": Feature(broken_stream, weight=0.5, outcomes=("broken",)),
    "disconnect, cancel": Feature(
        partial(disconnect, model="steady/small"), weight=0.5, outcomes=("left",)
    ),
    "disconnect, complete": Feature(
        partial(disconnect, model="claude/small"), weight=0.5, outcomes=("left",)
    ),
    "eventual limit": Feature(limited, "eventual", outcomes=BOTH),
    "limit by model": Feature(
        partial(limited, model="large"), "by-model", outcomes=BOTH
    ),
    "strict rate limit": Feature(strict, "strict-rate", outcomes=BOTH),
    "strict budget": Feature(strict, "strict-budget", outcomes=BOTH),
    "ample strict budget": Feature(strict, "prepaid"),
    "fair limit, greedy": Feature(
        partial(limited, model="scarce"), "greedy", weight=3, outcomes=BOTH
    ),
    "fair limit, modest": Feature(partial(limited, model="scarce"), weight=0.5),
    "queue": Feature(queue, "queued", weight=0.5, outcomes=("delayed",)),
    "routing rule": Feature(routing_rule),
    "masking": Feature(partial(echo, expected="[EMAIL_"), "masked"),
    "restoring": Feature(partial(echo, expected=ADDRESS), "restored"),
    "blocking": Feature(block, "guarded", weight=0.5, outcomes=("refused",)),
    "content log": Feature(content_log, "logged", excuses=STORE),
    "erased user": Feature(leaver, "logged", weight=0.3),
    "cache": Feature(cache, "cached", outcomes=("hit",)),
    "prompt": Feature(prompt, outcomes=("greeting@1", "greeting@2")),
    "tool loop": Feature(tool_loop, "agent"),
    "MCP call": Feature(tool_call, "agent", weight=0.5),
    "stored response": Feature(stored_response, weight=0.5, excuses=STORE),
    "batch": Feature(batch, weight=0.3, excuses=STORE),
    "WebSocket": Feature(websocket, weight=0.5),
    "workload token": Feature(unary, "workload"),
    "applied key": Feature(unary, "applied"),
    "console and reports": Feature(
        report, outcomes=("read",), excuses=STORE, at_site=False
    ),
}
