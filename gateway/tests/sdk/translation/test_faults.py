"""What clients see of errors, broken streams and requests that a provider cannot serve."""

import json
import subprocess
from collections.abc import Callable, Generator, Iterator
from pathlib import Path
from typing import Any

import anthropic
import httpx2
import openai
import pytest
from google import genai
from stack import MODELS, Stack, key

# Texts that a user's message may contain, and what the provider then does.
TOO_LONG, OVERLOADED = "[[status=400]]", "[[status=529]]"
Ask = Callable[..., Generator[str]]


def chat(url: str, model: str, text: str, name: str = "raw") -> Generator[str]:
    client = openai.OpenAI(base_url=f"{url}/v1", api_key=key(name), max_retries=0)
    message: Any = {"role": "user", "content": text}
    with client.chat.completions.create(
        model=model, messages=[message], stream=True
    ) as stream:
        for chunk in stream:
            yield from (choice.delta.content or "" for choice in chunk.choices)


def responses(url: str, model: str, text: str, name: str = "raw") -> Generator[str]:
    client = openai.OpenAI(base_url=f"{url}/v1", api_key=key(name), max_retries=0)
    with client.responses.create(model=model, input=text, stream=True) as stream:
        for event in stream:
            if event.type == "response.output_text.delta":
                yield event.delta


def messages(url: str, model: str, text: str, name: str = "raw") -> Generator[str]:
    client = anthropic.Anthropic(base_url=url, api_key=key(name), max_retries=0)
    message: Any = {"role": "user", "content": text}
    with client.messages.stream(
        model=model, max_tokens=900, messages=[message]
    ) as stream:
        yield from stream.text_stream


def generate(url: str, model: str, text: str, name: str = "raw") -> Generator[str]:
    options = genai.types.HttpOptions(base_url=f"{url}/genai")
    client = genai.Client(api_key=key(name), http_options=options)
    for chunk in client.models.generate_content_stream(model=model, contents=text):
        yield chunk.text or ""


ASKS: dict[str, Ask] = {
    "chat": chat,
    "responses": responses,
    "messages": messages,
    "generate": generate,
}
ERRORS = (openai.APIError, anthropic.APIError, genai.errors.APIError)
asks = pytest.mark.parametrize("ask", ASKS.values(), ids=ASKS)


def status(error: Any) -> int:
    return int(getattr(error, "status_code", None) or error.code)


@asks
def test_errors_have_their_status(stack: Stack, ask: Ask) -> None:
    for model in MODELS.values():
        with pytest.raises(ERRORS) as error:
            list(ask(stack.url, model, TOO_LONG))
        assert status(error.value) == 400, model
        if isinstance(error.value, openai.APIError):
            assert error.value.code == "context_length_exceeded", model
        with pytest.raises(ERRORS) as error:
            list(ask(stack.url, model, OVERLOADED))
        assert status(error.value) == 529, model


@asks
@pytest.mark.parametrize("fault", ["error", "end", "half"])
def test_a_broken_stream_is_raised(stack: Stack, ask: Ask, fault: str) -> None:
    for provider, model in MODELS.items():
        seen = ""
        with pytest.raises(ERRORS):
            for text in ask(stack.url, model, f"[[then={fault}]]"):
                seen += text
        assert seen == "Hello, ", provider


@pytest.mark.parametrize("client", ASKS)
def test_a_broken_stream_is_raised_in_javascript(stack: Stack, client: str) -> None:
    cases = [
        {"model": model, "text": f"[[then={fault}]]"}
        for model in MODELS.values()
        for fault in ("error", "end", "half")
    ]
    script = Path(__file__).parents[1] / "js" / "read_streams.mjs"
    command = ["node", script, client, stack.url, key("raw"), json.dumps(cases)]
    results = json.loads(subprocess.check_output(command, timeout=300))
    for case, result in zip(cases, results, strict=True):
        assert result["error"] and result["text"] == "Hello, ", (case, result)


@asks
def test_a_lost_client_ends_the_request(stack: Stack, ask: Ask) -> None:
    for provider, model in MODELS.items():
        lost = stack.provider.server.lost
        texts = ask(stack.url, model, "[[then=wait]]", f"lost-{ask.__name__}")
        # The provider has no more yet, and the client has the beginning all the same.
        assert next(text for text in texts if text) == "Hello, ", provider
        texts.close()
        stack.provider.server.await_lost(lost + 1)
        [record] = stack.records(f"lost-{ask.__name__}", provider, 1)
        assert record["end"] == "client_gone" and record["usage"]["input"] > 0


def test_a_request_that_the_model_cannot_serve_names_the_field(stack: Stack) -> None:
    client = openai.OpenAI(
        base_url=f"{stack.url}/v1", api_key=key("raw"), max_retries=0
    )
    served = len(stack.provider.served)
    for provider in ("anthropic", "gemini", "bedrock"):
        asked: Any = {
            "model": MODELS[provider],
            "messages": [{"role": "user", "content": "hi"}],
        }
        for field, value in (("n", 2), ("logprobs", True)):
            with pytest.raises(openai.BadRequestError) as error:
                client.chat.completions.create(**asked, **{field: value})
            assert error.value.param == field
    assert len(stack.provider.served) == served


def test_fields_that_are_left_out_are_listed(stack: Stack) -> None:
    for provider, ignored in (
        ("anthropic", "seed, temperature"),
        ("openai-chat", None),
    ):
        body = {
            "model": MODELS[provider],
            "messages": [{"role": "user", "content": "hi"}],
            "seed": 3,
            "reasoning_effort": "none" if provider == "openai-chat" else "low",
            "temperature": 0.2,
        }
        headers = {"authorization": f"Bearer {key('raw')}"}
        url = f"{stack.url}/v1/chat/completions"
        answer = httpx2.post(url, json=body, headers=headers)
        assert (answer.status_code, answer.headers.get("x-tyr-ignored")) == (
            200,
            ignored,
        )


@pytest.fixture(scope="module")
def impatient() -> Iterator[Stack]:
    """A tyr that keeps connections alive after less than the provider's pause."""
    stack = Stack(["raw"], keep_alive="100ms")
    yield stack
    stack.end()


@pytest.mark.parametrize("ask", [chat, responses, messages, generate])
def test_a_silent_provider_is_waited_for(impatient: Stack, ask: Ask) -> None:
    for model in (MODELS["anthropic"], MODELS["gemini"]):
        assert "".join(ask(impatient.url, model, "[[then=pause]]")) == "Hello, wörld!"
