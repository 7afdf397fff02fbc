"""A tool loop goes on at another provider than it began at, as after a failover."""

import copy
from typing import Any

import httpx2
import pytest
from clients import SCHEMA
from stack import MODELS, Stack, key

Json = dict[str, Any]
PROMPT = 'Weather? [[weather {"city": "Oslo"}]] [[weather {"city": "Rome"}]]'
TOOL = {"name": "weather", "description": "Tells the weather."}
FIRST: dict[str, Json] = {
    "/v1/chat/completions": {
        "messages": [{"role": "user", "content": PROMPT}],
        "tools": [{"type": "function", "function": {**TOOL, "parameters": SCHEMA}}],
    },
    "/v1/responses": {
        "input": [{"role": "user", "content": PROMPT}],
        "tools": [{"type": "function", **TOOL, "parameters": SCHEMA, "strict": False}],
        "include": ["reasoning.encrypted_content"],
        "reasoning": {"summary": "auto"},
        "store": False,
    },
    "/v1/messages": {
        "messages": [{"role": "user", "content": PROMPT}],
        "tools": [{**TOOL, "input_schema": SCHEMA}],
        "thinking": {"type": "adaptive", "display": "summarized"},
        "max_tokens": 4_000,
    },
    "generateContent": {
        "contents": [{"role": "user", "parts": [{"text": PROMPT}]}],
        "tools": [{"functionDeclarations": [{**TOOL, "parametersJsonSchema": SCHEMA}]}],
        "generationConfig": {"thinkingConfig": {"includeThoughts": True}},
    },
}
# A body passes unmodified to a provider of the caller's protocol, with what the first provider left
# in it. Each pair is a first provider and one that refuses this.
REFUSED = {
    "/v1/chat/completions": {
        ("deepseek", "openai"),
        ("deepseek", "openai-chat"),
        ("gemini", "openai"),
        ("gemini", "openai-chat"),
        ("gemini", "deepseek"),
    },
    "/v1/responses": set(),
    "/v1/messages": set(),
    "generateContent": set(),
}


def ask(stack: Stack, path: str, provider: str, body: Json) -> httpx2.Response:
    model = MODELS[provider]
    url = f"{stack.url}{path}"
    if path == "generateContent":
        url = f"{stack.url}/genai/v1beta/models/{model}:{path}"
    else:
        body = {**body, "model": model}
    if path == "/v1/chat/completions" and model.startswith("gpt"):
        body["reasoning_effort"] = "none"
    headers = {"authorization": f"Bearer {key('raw')}"}
    return httpx2.post(url, json=body, headers=headers)


def with_results(path: str, body: Json, answer: Json) -> Json:
    """The next request: the answer as it came, and the results of its calls."""
    body = copy.deepcopy(body)
    match path:
        case "/v1/chat/completions":
            message = answer["choices"][0]["message"]
            ids = [call["id"] for call in message["tool_calls"]]
            results = [
                {"role": "tool", "tool_call_id": id, "content": "rain"} for id in ids
            ]
            body["messages"] += [message, *results]
        case "/v1/responses":
            output = answer["output"]
            ids = [item["call_id"] for item in output if "call_id" in item]
            kind = "function_call_output"
            results = [{"type": kind, "call_id": id, "output": "rain"} for id in ids]
            body["input"] += [*output, *results]
        case "/v1/messages":
            content = answer["content"]
            ids = [block["id"] for block in content if block["type"] == "tool_use"]
            kind = "tool_result"
            results = [
                {"type": kind, "tool_use_id": id, "content": "rain"} for id in ids
            ]
            body["messages"] += [
                {"role": "assistant", "content": content},
                {"role": "user", "content": results},
            ]
        case _:
            content = answer["candidates"][0]["content"]
            calls = [
                part["functionCall"]
                for part in content["parts"]
                if "functionCall" in part
            ]
            results = [
                {
                    "functionResponse": {
                        "id": call["id"],
                        "name": call["name"],
                        "response": {"result": "rain"},
                    }
                }
                for call in calls
            ]
            body["contents"] += [content, {"role": "user", "parts": results}]
    return body


@pytest.mark.parametrize("path", FIRST)
def test_another_provider_goes_on(stack: Stack, path: str) -> None:
    refused = set()
    for first in MODELS:
        answer = ask(stack, path, first, FIRST[path])
        assert answer.status_code == 200, (first, answer.text)
        body = with_results(path, FIRST[path], answer.json())
        for second in MODELS:
            again = ask(stack, path, second, body)
            if again.status_code == 400:
                refused.add((first, second))
            else:
                assert "Results: rain; rain." in again.text, (first, second)
    assert refused == REFUSED[path]
