"""Gemini `generateContent`, with the rules of Gemini 3."""

import json
from collections.abc import Iterator
from itertools import takewhile
from typing import Any

from google.genai import types
from pydantic import TypeAdapter, ValidationError

from provider.refusal import Refusal, demand, demand_name, sign, signed
from provider.story import Answer, Json, Question, Usage, pieces

NAME = r"[a-zA-Z_][a-zA-Z0-9_.:-]*"
CONTENT_TYPE = "text/event-stream"
TOO_LONG = (
    "The input token count exceeds the maximum number of tokens allowed (1048576)."
)
# Signatures that turn the check off, for conversations that began with another model.
NO_SIGNATURE = {
    "skip_thought_signature_validator",
    "context_engineering_is_the_way_to_go",
}
FIELDS: dict[str, TypeAdapter[Any]] = {
    "contents": TypeAdapter(list[types.Content]),
    "systemInstruction": TypeAdapter(types.Content),
    "tools": TypeAdapter(list[types.Tool]),
    "toolConfig": TypeAdapter(types.ToolConfig),
    "generationConfig": TypeAdapter(types.GenerationConfig),
    "safetySettings": TypeAdapter(list[types.SafetySetting]),
    "cachedContent": TypeAdapter(str),
    "serviceTier": TypeAdapter(str),
    "store": TypeAdapter(bool),
}


def check(path: str, headers: dict[str, str], body: Json) -> None:
    """Refuses what the API refuses, with similar words."""
    demand(headers.get("x-goog-api-key"), "Method doesn't allow unregistered callers.")
    for name, value in body.items():
        demand(
            name in FIELDS,
            f'Invalid JSON payload received. Unknown name "{name}": Cannot find field.',
        )
        try:
            FIELDS[name].validate_json(json.dumps(value))
        except ValidationError as error:
            first = error.errors()[0]
            raise Refusal(
                f"Invalid value at '{name}.{first['loc']}': {first['msg']}"
            ) from error
    check_settings(body)
    check_tools(body)
    check_contents(body.get("contents", []))


def check_settings(body: Json) -> None:
    config = body.get("generationConfig", {})
    demand(config.get("maxOutputTokens", 1) >= 1, "max_output_tokens must be positive")
    demand(
        0 <= config.get("temperature", 1) <= 2,
        "temperature must be in the range [0.0, 2.0].",
    )
    demand(len(config.get("stopSequences", [])) <= 5, "at most 5 stop sequences")
    thinking = config.get("thinkingConfig", {})
    is_one = not ("thinkingBudget" in thinking and "thinkingLevel" in thinking)
    demand(is_one, "You can only set one of thinking budget and thinking level.")
    schemas = {"responseSchema", "responseJsonSchema"} & set(config)
    is_json = config.get("responseMimeType") == "application/json"
    demand(
        not schemas or is_json,
        "response_schema is only supported with response_mime_type application/json.",
    )
    parts = body.get("systemInstruction", {"parts": [{"text": "-"}]})["parts"]
    demand(
        all(part.get("text") for part in parts),
        "system_instruction: only text is supported",
    )


def check_tools(body: Json) -> None:
    names = [tool["name"] for tool in functions(body)]
    for name in names:
        demand_name(name, NAME, 128, "function_declarations.name")
    demand(len(set(names)) == len(names), "Duplicate function declaration found.")
    for tool in functions(body):
        is_one = not ("parameters" in tool and "parametersJsonSchema" in tool)
        demand(is_one, "parameters and parameters_json_schema are mutually exclusive.")
        demand(
            "description" not in tool or tool["description"],
            "function_declarations.description: empty",
        )
        # An object without properties is refused in the older of both fields.
        is_empty = tool.get("parameters", {}).get("properties") == {}
        demand(
            not is_empty, "parameters.properties: should be non-empty for OBJECT type"
        )
    calling = body.get("toolConfig", {}).get("functionCallingConfig", {})
    allowed = calling.get("allowedFunctionNames", [])
    demand(
        not allowed or calling.get("mode") in ("ANY", "VALIDATED"),
        "allowed_function_names needs the mode ANY.",
    )
    demand(set(allowed) <= set(names), "allowed_function_names: unknown function")


def functions(body: Json) -> list[Json]:
    return [
        one
        for tool in body.get("tools", [])
        for one in tool.get("functionDeclarations", [])
    ]


def check_contents(contents: list[Json]) -> None:
    demand(contents, "contents is not specified")
    turn = max(
        [at for at, content in enumerate(contents) if is_prompt(content)], default=0
    )
    waiting: list[str] = []
    for at, content in enumerate(contents):
        role, parts = content.get("role", "user"), content.get("parts") or []
        demand(role in ("user", "model"), "Please use a valid role: user, model.")
        demand(parts, f"contents[{at}].parts: must not be empty")
        for part in parts:
            has_data = part.get("text") or len(
                set(part) - {"text", "thought", "thoughtSignature"}
            )
            demand(
                has_data or "thoughtSignature" in part,
                f"contents[{at}].parts: 'data' must have one initialized field",
            )
            check_signature(part)
        answered = [
            part["functionResponse"] for part in parts if "functionResponse" in part
        ]
        rule = "Please ensure that the number of function response parts is equal to the number of function call parts"
        demand([one["name"] for one in answered] == waiting, f"{rule}: {waiting}")
        # Vertex AI's words for a turn that has other parts beside results.
        rule = "Requests ending with a model turn are not supported."
        demand(len(answered) in (0, len(parts)), rule)
        calls = [part for part in parts if "functionCall" in part]
        waiting = [part["functionCall"]["name"] for part in calls]
        follows_user = at > 0 and contents[at - 1].get("role", "user") == "user"
        rule = "Please ensure that function call turn comes immediately after a user turn or a function response turn."
        demand(not calls or role == "model" and follows_user, rule)
        is_signed = not calls or at < turn or "thoughtSignature" in calls[0]
        demand(
            is_signed,
            "Function call is missing a thought_signature in functionCall parts.",
        )
    demand(
        contents[-1].get("role", "user") == "user",
        "Please ensure that multiturn requests end with a user role.",
    )


def is_prompt(content: Json) -> bool:
    """Returns true for a user's message that is no result of a tool: it begins a turn."""
    is_user = content.get("role", "user") == "user"
    return is_user and all(
        "functionResponse" not in part for part in content.get("parts") or []
    )


def check_signature(part: Json) -> None:
    signature = part.get("thoughtSignature")
    is_valid = (
        signature is None
        or signature in NO_SIGNATURE
        or signed(signature, "gemini") is not None
    )
    demand(is_valid, "Corrupted thought signature.")


def question(path: str, body: Json) -> Question:
    contents = body["contents"]
    texts = [
        "".join(
            part.get("text", f"<{next(iter(part))}>")
            for part in content["parts"]
            if "functionResponse" not in part
        )
        for content in contents
        if content.get("role", "user") == "user"
    ]
    last_turns = takewhile(lambda it: it.get("role") != "model", reversed(contents))
    responses = [
        part["functionResponse"]
        for content in last_turns
        for part in content["parts"]
        if "functionResponse" in part
    ]
    return Question(
        model=path.removeprefix("/v1beta/models/").partition(":")[0],
        stream=path.endswith(":streamGenerateContent"),
        texts=[text for text in texts if text],
        has_text=texts[-1] != "",
        results=[result_text(one["response"]) for one in responses],
        tools=[tool["name"] for tool in functions(body)],
    )


def result_text(response: Json) -> str:
    """The API asks for `output` or `result` if the result is no object."""
    named = response.get("output", response.get("result", response))
    return named if isinstance(named, str) else json.dumps(named)


def usage(used: Usage) -> Json:
    return {
        "promptTokenCount": used.prompt,
        "cachedContentTokenCount": used.cache_read,
        "candidatesTokenCount": used.output,
        "thoughtsTokenCount": used.reasoning,
        "totalTokenCount": used.prompt + used.answer,
        "promptTokensDetails": [{"modality": "TEXT", "tokenCount": used.prompt}],
    }


def parts(answer: Answer, body: Json) -> list[Json]:
    made: list[Json] = []
    signature = {"thoughtSignature": sign(answer.thinking, "gemini")}
    if (
        body.get("generationConfig", {})
        .get("thinkingConfig", {})
        .get("includeThoughts")
    ):
        made += [{"text": text, "thought": True} for text in pieces(answer.thinking)]
    made += [{"text": text} for text in pieces(answer.text)]
    for index, call in enumerate(answer.calls):
        function = {"id": call.id, "name": call.name, "args": call.arguments}
        made.append({"functionCall": function, **(signature if index == 0 else {})})
    return made if answer.calls else [*made, {"text": "", **signature}]


def chunk(answer: Answer, said: list[Json], is_last: bool) -> Json:
    candidate: Json = {"content": {"parts": said, "role": "model"}, "index": 0}
    if is_last:
        candidate["finishReason"] = "STOP"
    return {
        "candidates": [candidate],
        "usageMetadata": usage(answer.usage),
        "modelVersion": "gemini-3.8-flash",
        "responseId": f"gem{answer.number:04}",
    }


def document(answer: Answer, body: Json) -> Json:
    joined: list[Json] = []
    for part in parts(answer, body):
        before = joined[-1] if joined else {}
        if (
            set(part) == set(before)
            and "text" in part
            and part.get("thought") == before.get("thought")
        ):
            before["text"] += part["text"]
        else:
            joined.append(dict(part))
    return chunk(answer, joined, is_last=True)


def events(answer: Answer, body: Json) -> Iterator[bytes]:
    made = parts(answer, body)
    for index, part in enumerate(made):
        data = chunk(answer, [part], is_last=index + 1 == len(made))
        yield f"data: {json.dumps(data)}\r\n\r\n".encode()


def error(status: int, text: str) -> Json:
    words = {400: "INVALID_ARGUMENT", 429: "RESOURCE_EXHAUSTED"}
    return {
        "error": {
            "code": status,
            "message": text,
            "status": words.get(status, "UNAVAILABLE"),
        }
    }


def stream_error(text: str) -> bytes:
    return f"data: {json.dumps(error(503, text))}\r\n\r\n".encode()
