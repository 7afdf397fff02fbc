"""Clients that know a model only by a neutral name, and vendors that refuse what their users have reported."""

import anthropic
import openai
import pytest
from clients import CLIENTS, SCHEMA, VERCEL, Session
from provider.published import RULES
from stack import Stack, key

MODELS = sorted({(rule["vendor"], rule["model"]) for rule in RULES})
MESSAGES = [{"role": "user", "content": "Hello"}]


def alias(vendor, model):
    return f"smart-{MODELS.index((vendor, model))}"


def base_url(provider, vendor):
    return f"{provider}/vendors/{vendor}" + ("" if vendor == "anthropic" else "/v1")


def sections(provider):
    vendors = sorted({vendor for vendor, _ in MODELS})
    return {
        "providers": [
            {
                "name": vendor,
                "base_url": base_url(provider, vendor),
                "allow_private_addresses": True,
                "keys": [{"value": "sk-upstream-0001"}],
            }
            # As at their own addresses.
            | ({} if vendor in ("openai", "anthropic") else {"responses_api": False})
            for vendor in vendors
        ],
        "models": [
            {
                "name": alias(vendor, model),
                "provider": vendor,
                "upstream_name": model,
                "price": "free",
            }
            for vendor, model in MODELS
        ],
        "virtual_keys": [
            {
                "name": "raw",
                "value": key("raw"),
                "providers": [{"name": vendor} for vendor in vendors],
            }
        ],
    }


@pytest.fixture(scope="module")
def stack():
    stack = Stack([], overrides=sections)
    yield stack
    for client in VERCEL.values():
        client.end()
    stack.end()


def send(url, model, rule):
    settings = {"base_url": url, "api_key": key("raw"), "max_retries": 0}
    asked = {"model": model, "messages": MESSAGES, "extra_body": rule["fields"]}
    if rule["vendor"] == "anthropic":
        create = anthropic.Anthropic(**settings).messages.with_raw_response.create
        return create(max_tokens=2_000, **asked)
    tool = {"type": "function", "function": {"name": "weather", "parameters": SCHEMA}}
    create = openai.OpenAI(**settings).chat.completions.with_raw_response.create
    return create(tools=[tool], **asked)


@pytest.mark.parametrize(
    "rule", RULES, ids=lambda rule: "-".join([rule["model"], *rule["fields"]])
)
def test_a_request_that_the_vendor_refuses_is_served_through_tyr(stack, rule):
    vendor = rule["vendor"]
    with pytest.raises((openai.BadRequestError, anthropic.BadRequestError)):
        send(base_url(stack.provider.url, vendor), rule["model"], rule)
    refused = len(stack.provider.refused)
    url = stack.url + ("" if vendor == "anthropic" else "/v1")
    response = send(url, alias(vendor, rule["model"]), rule)
    assert response.headers["x-tyr-ignored"]
    assert stack.provider.refused[refused:] == []


@pytest.mark.parametrize("vendor,model", MODELS)
@pytest.mark.parametrize(
    "client", ["langchain-openai", "openai-agents", "pydantic-openai", "vercel-openai"]
)
def test_a_tool_loop_runs_under_a_neutral_name(stack, client, vendor, model):
    name = f"{client}-{alias(vendor, model)}"
    session = Session(name, stack.url, key("raw"), alias(vendor, model), False)
    refused = len(stack.provider.refused)
    CLIENTS[client](session)
    assert session.called
    assert stack.provider.refused[refused:] == []
