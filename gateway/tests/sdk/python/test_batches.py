"""Files and batches with the official openai and anthropic SDKs."""

import json
import urllib.request

import anthropic
import openai
import pytest

from processes import KEY, NARROW_KEY, SPENT_KEY, eventually

CHAT = "/v1/chat/completions"
MESSAGE = {"role": "user", "content": "eight by[[mock tokens=10]]"}


def lines(*models):
    """An input file, with the byte order mark, CR LF and the blank line that some editors write."""
    requests = [
        {"custom_id": str(n), "method": "POST", "url": CHAT, "body": {"model": model, "messages": [MESSAGE]}}
        for n, model in enumerate(models)
    ]
    return "\ufeff" + "\r\n".join(json.dumps(request) for request in requests) + "\r\n\r\n"


def openai_client(stack, key=KEY):
    return openai.OpenAI(base_url=f"{stack.tyr.url}/v1", api_key=key, max_retries=0)


def anthropic_client(stack, key=KEY):
    return anthropic.Anthropic(base_url=stack.tyr.url, api_key=key, max_retries=0)


def complete(stack):
    """Lets the provider complete all batches; returns their number."""
    request = urllib.request.Request(f"{stack.mock.url}/mock/batches", method="POST")
    with urllib.request.urlopen(request, timeout=60) as answer:
        return json.load(answer)


def settled(stack, cost):
    """Waits for the record that settles a batch, without any poll of the client."""

    def found():
        records = [record for record in stack.tyr.records() if record["request_id"].endswith(".result")]
        return records if records else None

    (record,) = eventually("the batch is settled", found)
    assert record["cost_nano_usd"] == cost
    return record


def test_a_batch_is_uploaded_polled_and_downloaded(stack):
    client = openai_client(stack)
    file = client.files.create(file=("in.jsonl", lines("gpt-4o-mini", "openai/gpt-4o-mini").encode()), purpose="batch")
    assert client.files.retrieve(file.id).purpose == "batch"
    # The provider gets its own name of the model in each line.
    sent = client.files.content(file.id).text
    assert [json.loads(line)["body"]["model"] for line in sent.splitlines() if line] == ["gpt-4o-mini"] * 2
    batch = client.batches.create(input_file_id=file.id, endpoint=CHAT, completion_window="24h", metadata={"a": "b"})
    assert (batch.status, batch.metadata) == ("in_progress", {"a": "b"})
    assert complete(stack) == 1
    batch = client.batches.retrieve(batch.id)
    assert batch.status == "completed"
    results = [json.loads(line) for line in client.files.content(batch.output_file_id).text.splitlines()]
    assert [result["custom_id"] for result in results] == ["0", "1"]
    # Two prompts and answers at half the price of 0.15 and 0.60 dollars.
    tokens = batch.usage.input_tokens
    record = settled(stack, cost=tokens * 75 + 20 * 300)
    assert (record["input_tokens"], record["output_tokens"]) == (tokens, 20)
    assert record["endpoint"] == "batches"
    assert client.files.delete(file.id).deleted
    with pytest.raises(openai.NotFoundError):
        client.files.retrieve(file.id)


@pytest.mark.parametrize("metadata", [{}, {"mock": "no_usage"}])
def test_a_batch_is_settled_without_a_poll(stack, metadata):
    client = openai_client(stack)
    file = client.files.create(file=("in.jsonl", lines("gpt-4o-mini", "gpt-5-codex").encode()), purpose="batch")
    client.batches.create(input_file_id=file.id, endpoint=CHAT, completion_window="24h", metadata=metadata)
    complete(stack)
    # Each answer at half the price of its model.
    prompt = 7
    settled(stack, cost=prompt * (75 + 625) + 10 * (300 + 5_000))


def test_messages_are_sent_as_a_batch(stack):
    client = anthropic_client(stack)
    params = {"model": "claude-haiku-4-5", "max_tokens": 100, "messages": [MESSAGE]}
    requests = [{"custom_id": f"r{n}", "params": params} for n in range(3)]
    batch = client.messages.batches.create(requests=requests)
    assert batch.processing_status == "in_progress"
    complete(stack)
    assert client.messages.batches.retrieve(batch.id).processing_status == "ended"
    results = list(client.messages.batches.results(batch.id))
    assert [result.custom_id for result in results] == ["r0", "r1", "r2"]
    used = results[0].result.message.usage
    record = settled(stack, cost=3 * (used.input_tokens * 500 + used.output_tokens * 2_500))
    assert record["endpoint"] == "message_batches"
    client.messages.batches.delete(batch.id)
    with pytest.raises(anthropic.NotFoundError):
        client.messages.batches.retrieve(batch.id)


def test_a_key_sees_only_its_own_objects(stack):
    ours, theirs = openai_client(stack), openai_client(stack, NARROW_KEY)
    file = ours.files.create(file=("in.jsonl", lines("gpt-4o-mini").encode()), purpose="batch")
    other = theirs.files.create(file=("notes.txt", b"notes"), purpose="user_data")
    batch = ours.batches.create(input_file_id=file.id, endpoint=CHAT, completion_window="24h")
    for client, own in ((ours, file), (theirs, other)):
        eventually("the list has the file", lambda: [it.id for it in client.files.list()] == [own.id])
    eventually("the list has the batch", lambda: [it.id for it in ours.batches.list()] == [batch.id])
    assert [it.id for it in ours.files.list(purpose="user_data")] == []
    assert list(theirs.batches.list()) == []
    create = {"endpoint": CHAT, "completion_window": "24h"}
    for call in (
        lambda: theirs.files.retrieve(file.id),
        lambda: theirs.files.content(file.id),
        lambda: theirs.files.delete(file.id),
        lambda: theirs.batches.retrieve(batch.id),
        lambda: theirs.batches.cancel(batch.id),
        lambda: theirs.batches.create(input_file_id=file.id, **create),
        lambda: theirs.batches.retrieve("batch_unknown"),
    ):
        with pytest.raises(openai.NotFoundError):
            call()
    assert ours.batches.cancel(batch.id).status == "cancelled"


def test_a_list_of_message_batches_has_pages(stack):
    client = anthropic_client(stack)
    params = {"model": "claude-haiku-4-5", "max_tokens": 9, "messages": [MESSAGE]}
    requests = [{"custom_id": "1", "params": params}]
    ids = [client.messages.batches.create(requests=requests).id for _ in range(3)]
    listed = eventually("all are listed", lambda: len(found := list(client.messages.batches.list(limit=2))) == 3 and found)
    assert [batch.id for batch in listed] == ids[::-1]
    complete(stack)
    # The list shows the present state.
    assert {batch.processing_status for batch in client.messages.batches.list()} == {"ended"}
    assert list(anthropic_client(stack, NARROW_KEY).messages.batches.list()) == []


def test_limits_and_allowed_models_apply(stack):
    create = {"endpoint": CHAT, "completion_window": "24h"}
    narrow, spent = openai_client(stack, NARROW_KEY), openai_client(stack, SPENT_KEY)
    mixed = ("in.jsonl", lines("gpt-4o-mini", "gpt-5-codex").encode())
    with pytest.raises(openai.PermissionDeniedError):
        narrow.files.create(file=mixed, purpose="batch")
    file = spent.files.create(file=mixed, purpose="batch")
    with pytest.raises(openai.RateLimitError) as refused:
        spent.batches.create(input_file_id=file.id, **create)
    assert refused.value.code == "insufficient_quota"
    params = {"model": "claude-haiku-4-5", "max_tokens": 9, "messages": [MESSAGE]}
    with pytest.raises(anthropic.PermissionDeniedError):
        anthropic_client(stack, NARROW_KEY).messages.batches.create(requests=[{"custom_id": "1", "params": params}])
    with pytest.raises(anthropic.APIStatusError) as refused:
        anthropic_client(stack, SPENT_KEY).messages.batches.create(requests=[{"custom_id": "1", "params": params}])
    assert refused.value.status_code == 402
    assert stack.mock.paths().get("/v1/batches") is None
    assert stack.mock.paths().get("/v1/messages/batches") is None


def test_a_bad_line_is_named(stack):
    client = openai_client(stack)
    for content, reason in (
        (lines("gpt-4o-mini") + "{", "line 3 of the file"),
        ("", "no requests"),
        (lines("gpt-4o-mini").replace(CHAT, "/v1/audio/speech"), "'url' is not supported"),
    ):
        with pytest.raises(openai.BadRequestError, match=reason):
            client.files.create(file=("in.jsonl", content.encode()), purpose="batch")


def test_files_of_anthropic_are_refused(stack):
    with pytest.raises(anthropic.BadRequestError, match="not supported"):
        anthropic_client(stack).beta.files.upload(file=("notes.txt", b"notes", "text/plain"))
