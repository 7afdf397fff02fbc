"""A provider of Anthropic's API whose responses a test computes from the requests."""

import contextlib
import json
import re
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from coding_agents import CLAUDE_MODEL
from processes import Tyr

# Shorter than a placeholder, so that each one is split between events.
DELTA_LENGTH = 17

Json = dict[str, Any]


class ScriptedModel(ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.received = ""
        self.results: dict[str, Json] = {}

    def respond(self, request: Json) -> tuple[str, list[Json]]:
        """Returns the text and the tool calls of the response."""
        raise NotImplementedError

    @contextlib.contextmanager
    def behind_tyr(self, folder: Path, configuration: str) -> Iterator[Tyr]:
        with self, contextlib.ExitStack() as cleanup:
            threading.Thread(target=self.serve_forever).start()
            cleanup.callback(self.shutdown)
            tyr = Tyr(folder, self, configuration)
            cleanup.callback(tyr.process.end)
            yield tyr


def message(text: str, calls: list[Json], number: int) -> Json:
    return {
        # Claude Code joins messages with the same id.
        "id": f"msg_{number}",
        "type": "message",
        "role": "assistant",
        "model": CLAUDE_MODEL,
        "content": [{"type": "text", "text": text}, *({"type": "tool_use"} | c for c in calls)],
        "stop_reason": "tool_use" if calls else "end_turn",
        "usage": {"input_tokens": 10, "output_tokens": 10},
    }


def events(whole: Json) -> Iterator[Json]:
    yield {"type": "message_start", "message": whole | {"content": [], "stop_reason": None}}
    for index, block in enumerate(whole["content"]):
        if block["type"] == "text":
            start, kind, field, value = {"text": ""}, "text_delta", "text", block["text"]
        else:
            start, kind, field = {"input": {}}, "input_json_delta", "partial_json"
            value = json.dumps(block["input"])
        yield {"type": "content_block_start", "index": index, "content_block": block | start}
        for part in re.findall(f".{{1,{DELTA_LENGTH}}}", value, re.DOTALL):
            delta = {"type": kind, field: part}
            yield {"type": "content_block_delta", "index": index, "delta": delta}
        yield {"type": "content_block_stop", "index": index}
    end = {"stop_reason": whole["stop_reason"]}
    yield {"type": "message_delta", "delta": end, "usage": whole["usage"]}
    yield {"type": "message_stop"}


class Handler(BaseHTTPRequestHandler):
    server: ScriptedModel

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["content-length"])).decode()
        self.server.received += body
        request = json.loads(body)
        for turn in request["messages"]:
            for block in turn["content"]:
                if isinstance(block, dict) and block["type"] == "tool_result":
                    self.server.results[block["tool_use_id"]] = block
        whole = message(*self.server.respond(request), len(self.server.received))
        # After an error in a stream, Claude Code repeats the request without streaming.
        kind, response = "application/json", json.dumps(whole)
        if request.get("stream"):
            kind = "text/event-stream"
            response = "".join(
                f"event: {event['type']}\ndata: {json.dumps(event)}\n\n" for event in events(whole)
            )
        self.send_response(200)
        self.send_header("content-type", kind)
        self.end_headers()
        self.wfile.write(response.encode())
