"""Stored responses and conversations with the official openai SDK."""

import openai
import pytest

from processes import KEY, NARROW_KEY, eventually

MODEL = "gpt-4o-mini"


@pytest.fixture
def client(stack):
    with openai.OpenAI(base_url=f"{stack.tyr.url}/v1", api_key=KEY, max_retries=0) as client:
        yield client


def test_a_response_is_read_continued_and_deleted(client, stack):
    first = client.responses.create(model=MODEL, input="hello [[mock tokens=5]]")
    assert client.responses.retrieve(first.id).output_text == first.output_text
    assert client.responses.input_items.list(first.id).data == []
    second = client.responses.create(model=MODEL, input="more", previous_response_id=first.id)
    assert second.previous_response_id == first.id
    with openai.OpenAI(base_url=f"{stack.tyr.url}/v1", api_key=NARROW_KEY, max_retries=0) as other:
        with pytest.raises(openai.NotFoundError):
            other.responses.retrieve(first.id)
        with pytest.raises(openai.NotFoundError):
            other.responses.create(model=MODEL, input="more", previous_response_id=first.id)
    client.responses.delete(first.id)
    with pytest.raises(openai.NotFoundError):
        client.responses.retrieve(first.id)


def test_a_streamed_response_can_be_read_again(client):
    with client.responses.stream(model=MODEL, input="hello") as stream:
        id = stream.get_final_response().id
    assert client.responses.retrieve(id).id == id


def test_a_background_response_is_polled_and_charged(client, stack):
    response = client.responses.create(model=MODEL, input="[[mock tokens=7]]", background=True)
    assert response.status == "queued"

    def completed():
        latest = client.responses.retrieve(response.id)
        return latest if latest.status == "completed" else None

    assert eventually("the response is complete", completed).usage.output_tokens == 7
    records = eventually("it is charged", lambda: len(stack.tyr.records()) == 3 and stack.tyr.records())
    # The last record is the poll, which has made the key the owner of the response's items.
    assert [record["output_tokens"] for record in records] == [0, 7, 0]
    assert [record["cost_nano_usd"] > 0 for record in records] == [False, True, False]
    client.responses.create(model=MODEL, input="hello", background=True)
    eventually("nobody polls it", lambda: len(stack.tyr.records()) == 5)


def test_a_background_response_is_cancelled(client):
    response = client.responses.create(model=MODEL, input="hello", background=True)
    assert client.responses.cancel(response.id).status == "cancelled"


def test_tokens_are_counted_and_a_conversation_compacted(client, stack):
    assert client.responses.input_tokens.count(model=MODEL, input="eight by").input_tokens == 2
    compacted = client.responses.compact(model=MODEL, input="[[mock tokens=9]]")
    assert compacted.usage.output_tokens == 9
    records = eventually("two records", lambda: len(stack.tyr.records()) == 2 and stack.tyr.records())
    assert records[0]["cost_nano_usd"] == 0
    assert records[1]["cost_nano_usd"] == compacted.usage.input_tokens * 150 + 9 * 600


def test_conversations(client):
    conversation = client.conversations.create(metadata={"topic": "demo"})
    answer = client.responses.create(model=MODEL, input="hello", conversation=conversation.id)
    assert answer.output_text
    assert client.conversations.retrieve(conversation.id).id == conversation.id
    client.conversations.update(conversation.id, metadata={"topic": "other"})
    items = client.conversations.items
    message = {"type": "message", "role": "user", "content": "hi"}
    assert items.create(conversation.id, items=[message]).data == []
    assert items.list(conversation.id).data == []
    assert items.retrieve("msg_1", conversation_id=conversation.id).id == "msg_1"
    items.delete("msg_1", conversation_id=conversation.id)
    assert client.conversations.delete(conversation.id).deleted
    with pytest.raises(openai.NotFoundError):
        client.conversations.retrieve(conversation.id)
