"""Conversations made of this repository's prose and source code, to train profile-guided optimization.

They share no text with the benchmarks of `shapes.py`, so a benchmark cannot flatter the optimized build.
"""

import pathlib
import random
from collections.abc import Iterator

ROOT = pathlib.Path(__file__).resolve().parents[2]
PROSE = [path.read_text() for path in sorted(ROOT.glob("docs/*.md"))]
SOURCES = sorted([*ROOT.glob("policy/src/*.rs"), *ROOT.glob("loadtest/lib/*.py")])
TOOL_NAMES = ["read", "edit", "write", "search", "list", "run", "fetch", "plan"]
CACHED = {"cache_control": {"type": "ephemeral"}}

Json = dict[str, object]


def excerpt(rng: random.Random, text: str, typical: int) -> str:
    """Returns a part of the text. Its length is log-normal, like that of real messages."""
    length = 1 + int(typical * rng.lognormvariate(0, 0.8))
    start = rng.randrange(max(1, len(text) - length))
    return text[start : start + length].strip() or "Go on."


def prose(rng: random.Random, typical: int) -> str:
    return excerpt(rng, rng.choice(PROSE), typical)


def chat(rng: random.Random) -> list[Json]:
    """Returns messages that are valid for chat completions and for Anthropic's messages."""
    roles = ["user", "assistant"] * rng.randrange(4) + ["user"]
    return [{"role": role, "content": prose(rng, 300)} for role in roles]


def tool(rng: random.Random, name: str) -> Json:
    fields = {
        field: {
            "type": rng.choice(["string", "integer"]),
            "description": prose(rng, 80),
        }
        for field in rng.sample(["path", "text", "pattern", "limit", "offset"], 3)
    }
    schema = {"type": "object", "properties": fields, "required": [*fields][:1]}
    return {"name": name, "description": prose(rng, 900), "input_schema": schema}


def agent(rng: random.Random) -> Iterator[Json]:
    """Yields the requests of a coding agent in Anthropic's protocol. Each repeats the last, with one more turn."""
    fixed = {
        "system": [{"type": "text", "text": prose(rng, 6000), **CACHED}],
        "tools": [tool(rng, name) for name in TOOL_NAMES],
    }
    messages: list[Json] = [{"role": "user", "content": prose(rng, 400)}]
    while True:
        source, call_id = rng.choice(SOURCES), f"toolu_{rng.getrandbits(64):x}"
        call = {"type": "tool_use", "id": call_id, "name": "read"}
        said = [{**call, "input": {"path": source.name}}]
        if rng.random() < 0.7:
            said.insert(0, {"type": "text", "text": prose(rng, 100)})
        code = excerpt(rng, source.read_text(), 1500)
        # Agents send a result either as text or as a list of blocks.
        content = rng.choice([code, [{"type": "text", "text": code}]])
        result = {"type": "tool_result", "tool_use_id": call_id, "content": content}
        messages.append({"role": "assistant", "content": said})
        latest = {"role": "user", "content": [{**result, **CACHED}]}
        yield {**fixed, "messages": [*messages, latest]}
        messages.append({"role": "user", "content": [result]})
