"""The official client for Azure, whose paths have no version."""

import openai
import pytest
from processes import KEY

MODEL = "gpt-4o-mini"


@pytest.fixture
def client(stack):
    with openai.AzureOpenAI(
        azure_endpoint=stack.tyr.url,
        websocket_base_url=stack.tyr.url.replace("http", "ws") + "/openai",
        api_version="2025-04-01-preview",
        api_key=KEY,
        max_retries=0,
    ) as client:
        yield client


def test_models_responses_and_files(client):
    assert MODEL in [model.id for model in client.models.list()]
    response = client.responses.create(model=MODEL, input="hello [[mock tokens=3]]")
    assert response.usage.output_tokens == 3
    assert client.responses.retrieve(response.id).id == response.id
    file = client.files.create(file=("a.txt", b"text"), purpose="user_data")
    assert client.files.content(file.id).text == "text"


def test_a_realtime_session(client):
    with client.realtime.connect(model=MODEL) as connection:
        assert connection.recv().session.model == MODEL
