"""The traffic of the benchmarks: what chats and coding agents send, and what providers return."""

import dataclasses
import json
import pathlib

import harness

CLAUDE, GPT = "claude-haiku-4-5", "gpt-4o-mini"
PATH = "/v1/messages"
HEADERS = {
    "content-type": "application/json",
    "anthropic-version": "2023-06-01",
    "authorization": f"Bearer {harness.KEYS['load']}",
}
EVENTS = 300
WORD = "lorem "

Json = dict[str, object]


@dataclasses.dataclass(frozen=True)
class Shape:
    """A request of an Anthropic client, and how the provider is reached."""

    request: Json
    has_tls: bool = True
    has_http2: bool = True
    # Milliseconds between events. Without a pause, a stream measures the work on its bytes alone.
    pause: int = 0

    @property
    def body(self) -> str:
        return compact(self.request)

    @property
    def is_stream(self) -> bool:
        return "stream" in self.request

    def wrk_script(self, folder: str | pathlib.Path, delay_ms: int = 0) -> pathlib.Path:
        lines = ['wrk.method = "POST"', f"wrk.body = [==[{self.body}]==]"]
        lines += [f'wrk.headers["{name}"] = "{it}"' for name, it in HEADERS.items()]
        if delay_ms:
            lines.append(f"function delay() return {delay_ms} end")
        path = pathlib.Path(folder) / "request.lua"
        path.write_text("\n".join(lines))
        return path


def compact(value: object) -> str:
    return json.dumps(value, separators=(",", ":"))


def chat() -> Json:
    """Nine short messages, 2 kB."""
    text = "The quick brown fox jumps over the lazy dog. " * 5
    messages = [
        {"role": ("user", "assistant")[n % 2], "content": text} for n in range(9)
    ]
    return {"model": CLAUDE, "max_tokens": 256, "messages": messages}


def agent(turns: int = 60) -> Json:
    """24 tools, and a history of calls whose results are source code: 211 kB with 60 turns."""
    code = (
        'fn main() {\n    let name = "wörld";\n    println!("hello, {name}");\n}\n' * 30
    )
    parameter = {"type": "string", "description": "A parameter of the tool. " * 3}
    schema = {"type": "object", "properties": {f"p{n}": parameter for n in range(6)}}
    tool = {"description": "Does one thing.\n" * 50, "input_schema": schema}
    messages: list[Json] = [{"role": "user", "content": "Fix the build."}]
    for turn in range(turns):
        call = {
            "type": "tool_use",
            "id": f"toolu_{turn}",
            "name": "t1",
            "input": {"p0": "src/main.rs"},
        }
        result = {"type": "tool_result", "tool_use_id": call["id"], "content": code}
        text = {"type": "text", "text": "Reading the file."}
        messages.append({"role": "assistant", "content": [text, call]})
        messages.append({"role": "user", "content": [result]})
    return {
        "model": CLAUDE,
        "max_tokens": 32_000,
        "system": "Be careful.\n" * 800,
        "tools": [{"name": f"t{n}", **tool} for n in range(24)],
        "messages": messages,
    }


SHAPES = {
    "small-plain": Shape(chat(), has_tls=False, has_http2=False),
    "small-tls": Shape(chat(), has_http2=False),
    "small-h2": Shape(chat()),
    "chat-stream": Shape({**chat(), "stream": True}),
    "paced-stream": Shape({**chat(), "stream": True}, pause=5),
    "agent": Shape({**agent(), "stream": True}),
    "agent-translated": Shape({**agent(), "stream": True, "model": GPT}),
}


def message(is_stream: bool) -> str:
    """A response of Anthropic."""
    usage = {"input_tokens": 420, "output_tokens": 1}
    head = {
        "id": "msg_1",
        "type": "message",
        "role": "assistant",
        "model": CLAUDE,
        "usage": usage,
    }
    stop = {"stop_reason": "end_turn"}
    if not is_stream:
        return compact(
            {**head, "content": [{"type": "text", "text": WORD * 120}], **stop}
        )

    def event(kind: str, **fields: object) -> str:
        return f"event: {kind}\ndata: {compact({'type': kind, **fields})}\n\n"

    delta = {"type": "text_delta", "text": WORD}
    return (
        event("message_start", message={**head, "content": []})
        + event(
            "content_block_start", index=0, content_block={"type": "text", "text": ""}
        )
        + event("content_block_delta", index=0, delta=delta) * EVENTS
        + event("content_block_stop", index=0)
        + event("message_delta", delta=stop, usage={"output_tokens": EVENTS})
        + event("message_stop")
    )


def completion(is_stream: bool) -> str:
    """A response of OpenAI."""
    kind = "chat.completion.chunk" if is_stream else "chat.completion"
    head = {"id": "c1", "object": kind, "created": 1, "model": GPT}
    usage = {"prompt_tokens": 420, "completion_tokens": EVENTS}
    if not is_stream:
        reply = {"role": "assistant", "content": WORD * 120}
        choice = {"index": 0, "message": reply, "finish_reason": "stop"}
        return compact({**head, "choices": [choice], "usage": usage})

    def chunk(delta: Json, finish: str | None = None) -> Json:
        return {"choices": [{"index": 0, "delta": delta, "finish_reason": finish}]}

    # LiteLLM aborts a stream that repeats one chunk.
    pair = [chunk({"content": WORD}), chunk({"content": WORD.title()})]
    chunks = [chunk({"role": "assistant"}), *pair * (EVENTS // 2)]
    chunks += [chunk({}, "stop"), {"choices": [], "usage": usage}]
    return (
        "".join(f"data: {compact({**head, **it})}\n\n" for it in chunks)
        + "data: [DONE]\n\n"
    )
