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

FEATURE_KEY = "sk-tyr-loadtest-features-0123456789abcdef"
FEATURE_CONFIG = """  - name: features
    value: {key}
    team: search
    providers: [{{name: openai}}, {{name: anthropic}}]
    rate_limits: [{{requests: 1000000000, every: 1m}}, {{tokens: 1000000000000, every: 1m}}]
    budgets: [{{limit_usd: 1000000, every: 1d, enforcement: {enforcement}}}]
    guardrails: [{guardrails}]
    log_content: {log_content}
encryption: {{keys: [{{id: main, value: loadtest-encryption-key-0123456789abcdef}}]}}
guardrails:
  - {{name: private, type: builtin, detect: [secret, email, card, iban, ssn, ip], check: [request, response], action: mask}}
"""

# A conversation grows from 1 to 119 turns, 60 on average. The start time keeps runs distinct.
GROWING_CONVERSATION = """
local run, count, history = os.time(), 0, ""
function request()
  if count % 119 == 0 then history = "" end
  count = count + 1
  history = history .. "," .. turn:gsub("NUMBER", run .. "x" .. count)
  return wrk.format(nil, nil, nil, before .. history .. after)
end
"""

Json = dict[str, object]
TASK: Json = {"role": "user", "content": "Fix the build."}


@dataclasses.dataclass(frozen=True)
class Shape:
    """A request of an Anthropic client, and how the provider is reached."""

    request: Json
    has_tls: bool = True
    has_http2: bool = True
    # Milliseconds between events. Without a pause, a stream measures the work on its bytes alone.
    pause: int = 0
    # What its virtual key turns on: "strict", "masked" and "logged".
    features: tuple[str, ...] = ()
    # Each request adds a new turn to a conversation, so remembered results cover only the history.
    grows: bool = False

    @property
    def headers(self) -> dict[str, str]:
        if not self.features:
            return HEADERS
        return {**HEADERS, "authorization": f"Bearer {FEATURE_KEY}"}

    @property
    def config(self) -> str:
        """Continues `harness.tyr_config` with a key like `load` that has the features."""
        if not self.features:
            return ""
        return FEATURE_CONFIG.format(
            key=FEATURE_KEY,
            enforcement="strict" if "strict" in self.features else "eventual",
            guardrails="private" if "masked" in self.features else "",
            log_content=json.dumps("logged" in self.features),
        )

    @property
    def body(self) -> str:
        return compact(self.request)

    @property
    def is_stream(self) -> bool:
        return "stream" in self.request

    def wrk_script(self, folder: str | pathlib.Path, delay_ms: int = 0) -> pathlib.Path:
        lines = ['wrk.method = "POST"', f"wrk.body = [==[{self.body}]==]"]
        for name, value in self.headers.items():
            lines.append(f'wrk.headers["{name}"] = "{value}"')
        if self.grows:
            start = compact({**self.request, "messages": [TASK]})
            before, after = start.split(compact(TASK))
            parts = {
                "before": before + compact(TASK),
                "after": after,
                "turn": compact(agent_turn("NUMBER", "// NUMBER\n"))[1:-1],
            }
            lines += [f"local {name} = [==[{text}]==]" for name, text in parts.items()]
            lines.append(GROWING_CONVERSATION)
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


def agent_turn(number: str, first_line: str = "") -> list[Json]:
    """A tool call, and its result of 2 kB of source code."""
    function = (
        'fn main() {\n    let name = "wörld";\n    println!("hello, {name}");\n}\n'
    )
    call = {
        "type": "tool_use",
        "id": f"toolu_{number}",
        "name": "t1",
        "input": {"p0": "src/main.rs"},
    }
    code = first_line + function * 30
    result = {"type": "tool_result", "tool_use_id": call["id"], "content": code}
    text = {"type": "text", "text": "Reading the file."}
    return [
        {"role": "assistant", "content": [text, call]},
        {"role": "user", "content": [result]},
    ]


def agent(turns: int = 60) -> Json:
    """24 tools, and a history of calls whose results are source code: 211 kB with 60 turns."""
    parameter = {"type": "string", "description": "A parameter of the tool. " * 3}
    schema = {"type": "object", "properties": {f"p{n}": parameter for n in range(6)}}
    tool = {"description": "Does one thing.\n" * 50, "input_schema": schema}
    messages = [TASK]
    for turn in range(turns):
        messages += agent_turn(str(turn))
    return {
        "model": CLAUDE,
        "max_tokens": 32_000,
        "system": "Be careful.\n" * 800,
        "tools": [{"name": f"t{n}", **tool} for n in range(24)],
        "messages": messages,
    }


def growing_agent(*features: str) -> Shape:
    return Shape({**agent(), "stream": True}, features=features, grows=True)


SHAPES = {
    "small-plain": Shape(chat(), has_tls=False, has_http2=False),
    "small-tls": Shape(chat(), has_http2=False),
    "small-h2": Shape(chat()),
    "chat-stream": Shape({**chat(), "stream": True}),
    "paced-stream": Shape({**chat(), "stream": True}, pause=5),
    "agent": Shape({**agent(), "stream": True}),
    "agent-translated": Shape({**agent(), "stream": True, "model": GPT}),
    "stream-masked": Shape({**chat(), "stream": True}, features=("masked",)),
    "agent-strict": growing_agent("strict"),
    "agent-masked": growing_agent("masked"),
    "agent-all": growing_agent("strict", "masked", "logged"),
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
