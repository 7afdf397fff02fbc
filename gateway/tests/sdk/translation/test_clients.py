"""Every client reaches every kind of provider.

Each client plays one tool loop with each provider, at once and as a stream. Nothing but its base URL
and key is changed.
"""

import dataclasses
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from itertools import chain

import pytest
from clients import CLIENTS, VERCEL, Session
from provider import Served
from stack import MODELS, Stack, key

CALLED = [("Oslo", 2), ('Łódź "X"', 3)]
TEXT = 'Results: rain in Oslo; rain in Łódź "X".'
# LangChain drops the reasoning that DeepSeek wants back.
WITHOUT = {("langchain-openai", "deepseek")}


def cells() -> list[tuple[str, str]]:
    return [
        (client, provider)
        for client in CLIENTS
        for provider in MODELS
        if (client, provider) not in WITHOUT
    ]


def play(stack: Stack, client: str, provider: str, stream: bool) -> Session:
    name = f"{client}-{provider}-{'stream' if stream else 'unary'}"
    session = Session(name, stack.url, key(client), MODELS[provider], stream)
    CLIENTS[client](session)
    return session


Played = dict[tuple[str, str], list[Future[Session]]]


@pytest.fixture(scope="module")
def played(stack: Stack) -> Iterator[Played]:
    """All conversations, which run at the same time."""
    with ThreadPoolExecutor(len(CLIENTS)) as pool:
        conversations = {
            cell: [pool.submit(play, stack, *cell, stream) for stream in (False, True)]
            for cell in cells()
        }
        # They end before the first test: pytest changes the environment between tests, which
        # breaks a client that is reading it.
        wait(chain.from_iterable(conversations.values()), timeout=900)
        yield conversations
    for client in VERCEL.values():
        client.end()


def measured(served: Served, provider: str) -> dict[str, int]:
    """The usage of a response, as far as the provider's protocol tells it."""
    used = dataclasses.asdict(served.answer.usage)
    if provider == "gemini":
        used["input"] += used.pop("cache_write")
    return {"cache_write": 0, "cache_write_1h": 0, **used}


def by_size(record: tuple[bool, dict[str, int]]) -> tuple[bool, int]:
    return record[0], record[1]["input"]


@pytest.mark.parametrize(("client", "provider"), cells())
def test_a_tool_loop(stack: Stack, played: Played, client: str, provider: str) -> None:
    expected = []
    for future in played[client, provider]:
        session = future.result(timeout=0)
        assert sorted(session.called) == CALLED
        assert session.text == TEXT
        served = stack.provider.of(session.name)
        assert [one.question.stream for one in served] == [session.stream] * 2
        seen = [(one.answer.usage.prompt, one.answer.usage.answer) for one in served]
        assert session.usage == seen
        expected += [(session.stream, measured(one, provider)) for one in served]
    records = stack.records(client, provider, len(expected))
    found = [(one["stream"], one["usage"]) for one in records]
    assert sorted(found, key=by_size) == sorted(expected, key=by_size)
    assert {one["end"] for one in records} == {"success"}
