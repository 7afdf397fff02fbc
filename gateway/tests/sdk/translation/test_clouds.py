"""Embeddings, token counts, Claude on Vertex AI and Google's own API, with the official SDKs.

Where a vendor has an SDK for a call, Tyr must send what that SDK sends.
"""

import json
from collections.abc import Iterator
from typing import Any

import anthropic
import openai
import pytest
from google import genai
from google.genai import types
from google.oauth2.credentials import Credentials
from provider.clouds import PROMPT_TOKENS, TOKENS_PER_TEXT, VERTEX
from stack import Stack, key

KEY = key("raw")
SECRET = "sk-upstream-0001"
CLAUDE = "claude-haiku-4-5@20251001"
HELLO: Any = [{"role": "user", "content": "hello"}]
# The kind and the path of each provider.
PROVIDERS = {
    "bedrock": ("bedrock", ""),
    "vertex": ("gemini", f"{VERTEX}/google"),
    "claude": ("anthropic", f"{VERTEX}/anthropic"),
    "studio": ("gemini", ""),
    "gemini": ("openai", "/v1beta/openai"),
    "openai": ("openai", "/v1"),
    "gpu": ("openai", "/v1"),
}
EMBEDDING = [
    "bedrock/amazon.titan-embed-text-v2:0",
    "bedrock/us.cohere.embed-v4:0",
    "vertex/text-embedding-005",
    "vertex/gemini-embedding-2",
    "studio/gemini-embedding-001",
    "gemini/gemini-embedding-001",
]
COUNTING = [
    "bedrock/global.anthropic.claude-opus-5-5",
    "vertex/gemini-3.8-flash",
    "studio/gemini-3.8-flash",
    f"claude/{CLAUDE}",
    "openai/gpt-6-luna",
]
ESTIMATED = ["gpu/qwen3", "bedrock/amazon.nova-lite-v1:0"]
GEMINI = "gemini/gemini-3.8-flash"


def sections(url: str) -> dict[str, Any]:
    models = (name.split("/") for name in [*EMBEDDING, *COUNTING, *ESTIMATED, GEMINI])
    return {
        "providers": [
            {
                "name": name,
                "kind": kind,
                "base_url": url + path,
                "responses_api": name == "openai",
                "allow_private_addresses": True,
                "keys": [{"value": SECRET}],
            }
            for name, (kind, path) in PROVIDERS.items()
        ],
        "models": [
            {"name": name, "provider": provider, "price": "free"}
            for provider, name in models
        ],
        "virtual_keys": [
            {
                "name": "raw",
                "value": KEY,
                "providers": [{"name": name} for name in PROVIDERS],
            }
        ],
    }


@pytest.fixture(scope="module")
def clouds() -> Iterator[Stack]:
    stack = Stack([], overrides=sections)
    yield stack
    stack.end()


@pytest.fixture(scope="module")
def openai_sdk(clouds: Stack) -> openai.OpenAI:
    return openai.OpenAI(base_url=f"{clouds.url}/v1", api_key=KEY, max_retries=0)


@pytest.fixture(scope="module")
def anthropic_sdk(clouds: Stack) -> anthropic.Anthropic:
    return anthropic.Anthropic(base_url=clouds.url, api_key=KEY, max_retries=0)


@pytest.fixture(scope="module")
def google_sdk(clouds: Stack) -> genai.Client:
    return genai.Client(api_key=KEY, http_options={"base_url": f"{clouds.url}/genai"})


def last_sent(clouds: Stack) -> tuple[str, str, Any]:
    request = clouds.provider.last_request
    assert request
    return request.path, request.query, request.body


@pytest.mark.parametrize("model", EMBEDDING)
def test_vectors_keep_their_order_across_parts(
    openai_sdk: openai.OpenAI, model: str
) -> None:
    texts = [f"{number} {'x' * 200}" for number in range(101)]
    # The SDK requests base64, and decodes it.
    response = openai_sdk.embeddings.create(model=model, input=texts, dimensions=3)
    vectors = [(item.index, item.embedding) for item in response.data]
    assert vectors == [(number, [number, 0.5, 0.5]) for number in range(101)]
    # These responses have no usage, so it is estimated.
    if model.endswith("001") or model == "vertex/gemini-embedding-2":
        assert response.usage.prompt_tokens > 0
    else:
        assert response.usage.prompt_tokens == 101 * TOKENS_PER_TEXT


@pytest.mark.parametrize("model", EMBEDDING[2:5])
def test_google_gets_embeddings_as_from_its_sdk(
    clouds: Stack, openai_sdk: openai.OpenAI, model: str
) -> None:
    provider, name = model.split("/")
    options = types.HttpOptions(base_url=clouds.provider.url, api_version="v1beta")
    if provider == "vertex":
        options.api_version = "v1"
        token = Credentials(SECRET)  # type: ignore[no-untyped-call]
        direct = genai.Client(
            vertexai=True,
            project="p",
            location="global",
            credentials=token,
            http_options=options,
        )
    else:
        direct = genai.Client(api_key=SECRET, http_options=options)
    config = types.EmbedContentConfig(output_dimensionality=3, task_type="CLUSTERING")
    content = types.Content(parts=[types.Part(text="7")])
    own = direct.models.embed_content(model=name, contents=content, config=config)
    expected = last_sent(clouds)

    raw = openai_sdk.embeddings.with_raw_response.create(
        model=model,
        input="7",
        dimensions=3,
        encoding_format="float",
        user="ann",
        extra_body={"task_type": "CLUSTERING"},
    )
    assert last_sent(clouds) == expected
    assert own.embeddings
    assert raw.parse().data[0].embedding == own.embeddings[0].values
    assert raw.headers["x-tyr-ignored"] == "user"


def test_vertex_gets_claude_requests_as_from_its_sdk(
    clouds: Stack, anthropic_sdk: anthropic.Anthropic, openai_sdk: openai.OpenAI
) -> None:
    def requests(client: Any) -> Iterator[Any]:
        prompt = {"model": CLAUDE, "messages": HELLO}
        assert client.beta.messages.create(**prompt, max_tokens=99).content
        yield last_sent(clouds)
        with client.messages.stream(**prompt, max_tokens=99) as stream:
            assert stream.get_final_text()
        yield last_sent(clouds)
        assert client.messages.count_tokens(**prompt).input_tokens == PROMPT_TOKENS
        yield last_sent(clouds)

    direct = anthropic.AnthropicVertex(
        base_url=f"{clouds.provider.url}/v1",
        project_id="p",
        region="global",
        access_token=SECRET,
    )
    assert list(requests(anthropic_sdk)) == list(requests(direct))
    chunks = openai_sdk.chat.completions.create(
        model=CLAUDE, messages=HELLO, stream=True
    )
    assert "".join(chunk.choices[0].delta.content or "" for chunk in chunks)
    assert last_sent(clouds)[2]["anthropic_version"] == "vertex-2023-10-16"


@pytest.mark.parametrize("model", [*COUNTING, *ESTIMATED])
def test_every_sdk_counts_tokens(
    openai_sdk: openai.OpenAI,
    anthropic_sdk: anthropic.Anthropic,
    google_sdk: genai.Client,
    model: str,
) -> None:
    text = "The tide came in at noon and went out. " * 100
    first = anthropic_sdk.messages.with_raw_response.count_tokens(
        model=model,
        system="Be brief.",
        messages=[{"role": "user", "content": text}],
        tools=[{"name": "read", "input_schema": {"type": "object"}}],
    )
    second = openai_sdk.responses.input_tokens.count(model=model, input=text)
    third = google_sdk.models.count_tokens(model=model, contents=text)
    expected = range(800, 1300) if model in ESTIMATED else [PROMPT_TOKENS]
    for tokens in (first.parse().input_tokens, second.input_tokens, third.total_tokens):
        assert tokens in expected
    assert ("x-tyr-estimated" in first.headers) == (model in ESTIMATED)


def test_googles_sdk_reaches_googles_own_api(
    clouds: Stack, google_sdk: genai.Client
) -> None:
    setting = {"category": "HARM_CATEGORY_HARASSMENT", "threshold": "BLOCK_NONE"}
    config: Any = {"safety_settings": [setting]}
    models = google_sdk.models
    assert list(
        models.generate_content_stream(model=GEMINI, contents="hello", config=config)
    )
    request = clouds.provider.last_request
    assert request and request.body["safetySettings"] == [setting]
    assert request.headers["x-goog-api-key"] == SECRET
    assert KEY not in json.dumps(request.headers)
    assert (
        models.count_tokens(model=GEMINI, contents="hi").total_tokens == PROMPT_TOKENS
    )
    assert models.embed_content(model=EMBEDDING[-1], contents="7").embeddings
