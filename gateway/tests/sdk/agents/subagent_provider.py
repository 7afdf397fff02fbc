"""A provider with a prompt cache, whose model has an agent read files and start subagents."""

import hashlib
import json
import re
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from scripted_model import Json, events, message

OPUS = "claude-opus-5-5"
ASTRA = "gpt-6-astra"
MAIN = "main"
FINISHED = "All reviews are done."
BYTES_PER_TOKEN = 4
# Tyr lets a request wait for 50 s, and such a wait must not pass for parallel work.
BARRIER_SECONDS = 30
SUBAGENT_READS = 2


@dataclass(frozen=True)
class Plan:
    """The main agent reads `reads` files of `file_tokens`, and then starts its subagents."""

    reads: int
    file_tokens: int
    subagents: int
    output_tokens: int
    # The first responses of the subagents are held until this many requests have arrived.
    at_once: int = 1


@dataclass(frozen=True)
class Usage:
    cached: int
    uncached: int
    output: int


class Provider(ThreadingHTTPServer):
    """Subclasses speak the protocol of one agent, and know its tools."""

    request_queue_size = 64

    def __init__(self, plan: Plan, home: Path) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.plan, self.home = plan, home
        self.subagents = [f"reviewer_{number}" for number in range(plan.subagents)]
        self.barrier = threading.Barrier(plan.at_once, timeout=BARRIER_SECONDS)
        self.lock = threading.Lock()
        self.turns = Counter[str]()
        self.largest_prompt = 0
        self.cache = set[bytes]()

    def admits(self, credential: str) -> bool:
        return True

    def agent_of(self, request: Json) -> str:
        raise NotImplementedError

    def prompt_parts(self, request: Json) -> list[object]:
        """The parts of the prompt in order. A cached prefix ends after one of them."""
        raise NotImplementedError

    def read(self, path: Path) -> Json:
        raise NotImplementedError

    def spawn(self, subagent: str) -> Json:
        raise NotImplementedError

    def wait(self, prompt: str) -> list[Json]:
        """The calls with which the main agent waits, if one of its subagents still works."""
        raise NotImplementedError

    def stream(self, name: str, text: str, calls: list[Json], usage: Usage) -> Iterator[Json]:
        raise NotImplementedError

    def respond(self, request: Json) -> Iterator[Json]:
        agent = self.agent_of(request)
        with self.lock:
            turn = self.turns[agent]
            self.turns[agent] += 1
        cached, total, prefixes = self.look_up(request)
        if agent != MAIN and turn == 0:
            # The agents may go on after a timeout, so that the test can show what else went wrong.
            with suppress(threading.BrokenBarrierError):
                self.barrier.wait()
        usage = Usage(cached, total - cached, self.plan.output_tokens)
        with self.lock:
            self.cache.update(prefixes)
            self.largest_prompt = max(self.largest_prompt, total)
        text, calls = self.next_step(agent, turn, json.dumps(request))
        return self.stream(f"{agent}_{turn}", text, calls, usage)

    def look_up(self, request: Json) -> tuple[int, int, list[bytes]]:
        """Returns the cached tokens, all tokens, and the digests of the prompt's prefixes."""
        digest, cached, total, prefixes = hashlib.sha256(), 0, 0, list[bytes]()
        for part in self.prompt_parts(request):
            data = json.dumps(part).encode()
            digest.update(data)
            total += len(data) // BYTES_PER_TOKEN
            prefixes.append(digest.digest())
            if prefixes[-1] in self.cache:
                cached = total
        return cached, total, prefixes

    def next_step(self, agent: str, turn: int, prompt: str) -> tuple[str, list[Json]]:
        if turn < (self.plan.reads if agent == MAIN else SUBAGENT_READS):
            tokens = self.plan.file_tokens if agent == MAIN else 1000
            return "I read on.", [self.read(self.source_file(f"{agent}_{turn}", tokens))]
        if agent != MAIN:
            return report(agent), []
        if turn == self.plan.reads:
            return "I delegate.", [self.spawn(name) for name in self.subagents]
        if all(report(name) in prompt for name in self.subagents):
            return FINISHED, []
        return "Reports are missing.", self.wait(prompt)

    def source_file(self, name: str, tokens: int) -> Path:
        line = f"# The module {name} adds the price of each item to the total of its order.\n"
        path = self.home / f"{name}.py"
        path.write_text(line * (tokens * BYTES_PER_TOKEN // len(line)))
        return path


def report(subagent: str) -> str:
    return f"{subagent} found nothing."


class Anthropic(Provider):
    """Serves Claude Code, whose subagents start with a conversation of their own."""

    def agent_of(self, request: Json) -> str:
        found = re.search(r"You are (reviewer_\d+)", json.dumps(request["messages"][0]))
        return found[1] if found else MAIN

    def prompt_parts(self, request: Json) -> list[object]:
        # The first block of the system prompt is the billing line, which Anthropic does not cache.
        blocks = [*request["tools"], *request["system"][1:]]
        for turn in request["messages"]:
            content = turn["content"]
            blocks += [{"type": "text", "text": content}] if isinstance(content, str) else content
        # The cache markers move with each turn.
        return [sorted((block | {"cache_control": None}).items()) for block in blocks]

    def read(self, path: Path) -> Json:
        return {"name": "Read", "input": {"file_path": str(path)}}

    def spawn(self, subagent: str) -> Json:
        task = {"description": "Review", "prompt": f"You are {subagent}. Review the code."}
        return {"name": "Agent", "input": task | {"run_in_background": False}}

    def wait(self, prompt: str) -> list[Json]:
        # The calls of `Agent` have returned, so a missing report will not come any more.
        return []

    def stream(self, name: str, text: str, calls: list[Json], usage: Usage) -> Iterator[Json]:
        calls = [call | {"id": f"toolu_{name}_{index}"} for index, call in enumerate(calls)]
        counts = {
            "input_tokens": 0,
            "cache_read_input_tokens": usage.cached,
            "cache_creation_input_tokens": usage.uncached,
            "output_tokens": usage.output,
        }
        whole = message(text, calls, 0) | {"id": f"msg_{name}", "model": OPUS, "usage": counts}
        start, *rest = events(whole)
        start["message"]["usage"] = counts | {"output_tokens": 1}
        yield from (start, *rest)


class OpenAi(Provider):
    """Serves Codex, whose subagents inherit the conversation of the main agent."""

    def agent_of(self, request: Json) -> str:
        metadata = json.loads(request["client_metadata"]["x-codex-turn-metadata"])
        return str(metadata["agent_name"]).removeprefix("/root").lstrip("/") or MAIN

    def prompt_parts(self, request: Json) -> list[object]:
        # The model does not see the ids of items.
        return [sorted((item | {"id": None}).items()) for item in request["input"]]

    def read(self, path: Path) -> Json:
        script = f"text((await tools.exec_command({{cmd: 'cat {path.name}'}})).output)"
        return {"type": "custom_tool_call", "name": "exec", "input": script}

    def spawn(self, subagent: str) -> Json:
        return collaboration("spawn_agent", task_name=subagent, message="Review the code.")

    def wait(self, prompt: str) -> list[Json]:
        have_ended = all(f"Sender: /root/{name}" in prompt for name in self.subagents)
        return [] if have_ended else [collaboration("wait_agent")]

    def stream(self, name: str, text: str, calls: list[Json], usage: Usage) -> Iterator[Json]:
        content = [{"type": "output_text", "text": text, "annotations": []}]
        items: list[Json] = [
            {"type": "message", "id": f"msg_{name}", "role": "assistant", "content": content},
            *(call | {"call_id": f"call_{name}_{index}"} for index, call in enumerate(calls)),
        ]
        prompt = usage.cached + usage.uncached
        counts = {
            "input_tokens": prompt,
            "input_tokens_details": {"cached_tokens": usage.cached},
            "output_tokens": usage.output,
            "total_tokens": prompt + usage.output,
        }
        response = {"id": f"resp_{name}", "object": "response", "model": ASTRA}
        yield {"type": "response.created", "response": response | {"status": "in_progress"}}
        for index, item in enumerate(items):
            yield {"type": "response.output_item.done", "output_index": index, "item": item}
        end = {"status": "completed", "output": items, "usage": counts}
        yield {"type": "response.completed", "response": response | end}


def collaboration(tool: str, **arguments: str) -> Json:
    call = {"type": "function_call", "namespace": "collaboration", "name": tool}
    return call | {"arguments": json.dumps(arguments)}


class Handler(BaseHTTPRequestHandler):
    server: Provider

    def do_POST(self) -> None:
        request = json.loads(self.rfile.read(int(self.headers["content-length"])))
        if not self.server.admits(self.headers["x-api-key"] or self.headers["authorization"]):
            return self.send_error(503)
        # Claude Code has the tokens of a large file counted before it reads it.
        if "/count_tokens" in self.path:
            kind = "application/json"
            body = json.dumps({"input_tokens": len(json.dumps(request)) // BYTES_PER_TOKEN})
        else:
            kind = "text/event-stream"
            body = "".join(
                f"event: {event['type']}\ndata: {json.dumps(event)}\n\n"
                for event in self.server.respond(request)
            )
        self.send_response(200)
        self.send_header("content-type", kind)
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, *_: object) -> None:
        """Keeps the output of a failed test short."""
