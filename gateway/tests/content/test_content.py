"""Parameters, guardrails, cache, content log and access profiles on three nodes.

The clients are the official SDKs and Claude Code, and the external guardrail is Presidio.
"""

import json
import os
import re
import sys
import tempfile
import urllib.error
import urllib.request
from pathlib import Path

import anthropic
import openai
import pytest
from google import genai

ROOT = Path(__file__).resolve().parents[3]
sys.path += [str(ROOT / "loadtest/lib"), str(ROOT / "gateway/tests/sdk")]

import fleet
import harness
from coding_agents import claude, told
from processes import binary, eventually

GPT, CLAUDE = "gpt-4o-mini", "claude-haiku-4-5"
EMAIL = "anna.berg@example.com"
PLACEHOLDER = r"\[EMAIL_[0-9a-f]{8}\]"
PROVIDERS = [{"name": "openai"}, {"name": "anthropic"}]
CONFIG = """
encryption: {keys: [{id: k1, value: the-encryption-key-of-the-tests-0001}]}
governance: {users: {trusted_from: [127.0.0.0/8]}}
guardrails:
  - name: mask
    type: builtin
    detect: [secret, email, card, iban, ssn, ip]
    check: [request, response]
    action: mask
  - {name: mask-output, type: builtin, detect: [email], check: [response], action: mask}
  - {name: block-output, type: builtin, detect: [email], check: [response]}
  - {name: block, type: builtin, detect: [email]}
  - name: presidio
    type: generic
    url: http://127.0.0.1:%d
    allow_private_addresses: true
    parameters: {entities: [PERSON, EMAIL_ADDRESS, URL]}
    action: mask
    timeout: 30s
  - name: presidio-block
    type: generic
    url: http://127.0.0.1:%d
    allow_private_addresses: true
    timeout: 30s
"""


class Cluster:
    def __init__(self, processes):
        os.environ["MOCK_LLM_BIN"] = str(binary("MOCK_BIN", "mock-llm"))
        _, self.mock = harness.start_mock(processes, "dev")
        port = harness.free_port()
        adapter = [
            ROOT / ".cache/presidio/bin/python",
            ROOT / "conf/presidio_guardrail.py",
        ]
        processes.start("presidio", [*adapter, "--port", port], port, seconds=120)
        self.nodes = fleet.start_fleet(
            processes, "dev", self.mock, 3, more=CONFIG % (port, port)
        )
        self.urls = [f"http://{node.host}:{node.listen}" for node in self.nodes]
        eventually(
            "all have joined",
            lambda: self.admin("cache/purge", {})["applied_on"] == "3/3",
            60,
        )

    def admin(self, path, body=None, method=None):
        """Calls the first node; None for 404."""
        request = urllib.request.Request(
            f"http://127.0.0.1:{self.nodes[0].admin}/api/{path}",
            None if body is None else json.dumps(body).encode(),
            {
                "authorization": f"Bearer {fleet.ADMIN}",
                "content-type": "application/json",
            },
            method=method,
        )
        try:
            with urllib.request.urlopen(request, timeout=30) as response:
                return json.load(response)
        except urllib.error.HTTPError as error:
            assert error.code == 404, error.read()
            return None

    def key(self, name, **fields):
        return self.admin(
            "virtual-keys", {"name": name, "providers": PROVIDERS} | fields
        )["value"]

    def clients(self, key):
        return [
            openai.OpenAI(base_url=f"{url}/v1", api_key=key, max_retries=0)
            for url in self.urls
        ]


@pytest.fixture(scope="module")
def cluster():
    with (
        tempfile.TemporaryDirectory() as folder,
        harness.Processes(folder) as processes,
    ):
        yield Cluster(processes)


def user(text):
    return [{"role": "user", "content": text}]


def echo(client, text):
    """Returns what the provider got: the mock repeats the result of a tool."""
    messages = [{"role": "tool", "tool_call_id": "c", "content": text}]
    with client.chat.completions.stream(model=GPT, messages=messages) as stream:
        return (
            stream.get_final_completion()
            .choices[0]
            .message.content.removeprefix("done: ")
        )


def streamed_arguments(sdk, url, key):
    """Lets an SDK assemble the arguments of a tool call from its stream."""
    prompt = f"""[[mock tool=send args='{{"to":"{EMAIL}"}}']]"""
    if sdk == "anthropic":
        client = anthropic.Anthropic(base_url=url, api_key=key)
        with client.messages.stream(
            model=CLAUDE, max_tokens=99, messages=user(prompt)
        ) as stream:
            return stream.get_final_message().content[-1].input
    if sdk == "google":
        client = genai.Client(api_key=key, http_options={"base_url": f"{url}/genai"})
        chunks = client.models.generate_content_stream(model=GPT, contents=prompt)
        return [call.args for it in chunks for call in it.function_calls or []][-1]
    client = openai.OpenAI(base_url=f"{url}/v1", api_key=key)
    if sdk == "responses":
        with client.responses.stream(model=GPT, input=prompt) as stream:
            return json.loads(stream.get_final_response().output[-1].arguments)
    with client.chat.completions.stream(model=GPT, messages=user(prompt)) as stream:
        return json.loads(
            stream.get_final_completion()
            .choices[0]
            .message.tool_calls[0]
            .function.arguments
        )


def test_parameters_apply_on_every_node(cluster):
    model = {
        "name": "brief",
        "provider": "openai",
        "price": "free",
        "max_output_tokens": 99,
    }
    cluster.admin("models", model | {"parameters": {"overrides": {"max_tokens": 2}}})
    for client in cluster.clients(cluster.key("parameters")):
        assert (
            client.responses.create(
                model="brief", input="hi", max_output_tokens=50
            ).usage.output_tokens
            == 2
        )


@pytest.mark.parametrize("sdk", ["chat", "responses", "anthropic", "google"])
def test_sdks_read_masked_and_blocked_streams(cluster, sdk):
    key = cluster.key(f"masked-{sdk}", guardrails=["mask-output"])
    (value,) = {streamed_arguments(sdk, url, key)["to"] for url in cluster.urls}
    assert re.fullmatch(PLACEHOLDER, value)
    key = cluster.key(f"blocked-{sdk}", guardrails=["block-output"])
    errors = (openai.APIError, anthropic.APIError, genai.errors.APIError)
    with pytest.raises(errors, match="guardrail"):
        streamed_arguments(sdk, cluster.urls[1], key)


def test_presidio_masks_what_it_finds(cluster):
    for client in cluster.clients(cluster.key("presidio", guardrails=["presidio"])):
        assert (
            echo(client, f"🙂 My name is John Smith, write to {EMAIL}")
            == "🙂 My name is <PERSON>, write to <EMAIL_ADDRESS>"
        )
        assert echo(client, "nothing to see") == "nothing to see"


def test_presidio_leaves_the_definitions_of_tools_alone(cluster):
    key = cluster.key("definitions", guardrails=["presidio-block"])
    create = cluster.clients(key)[0].chat.completions.create
    text = f"Sends a letter to an address such as {EMAIL}"
    tools = [{"type": "function", "function": {"name": "mail", "description": text}}]
    create(model=GPT, tools=tools, messages=[{"role": "user", "content": "hi"}])
    with pytest.raises(openai.BadRequestError, match="guardrail"):
        create(model=GPT, tools=tools, messages=[{"role": "user", "content": EMAIL}])


def test_a_purge_reaches_every_node(cluster):
    clients = cluster.clients(cluster.key("cache", cache={"ttl": "1h"}))
    for _ in range(2):
        for client in clients:
            create = client.chat.completions.with_raw_response.create
            streams = []
            for is_new in (True, False):
                response = create(model=GPT, messages=user("hi"), stream=True)
                assert (response.headers["cache-status"] == "tyr; fwd=miss") == is_new
                streams.append(list(response.parse()))
            assert streams[0] == streams[1]
        assert cluster.admin("cache/purge", {"key": "cache"})["applied_on"] == "3/3"


def test_one_node_reads_and_erases_what_the_others_logged(cluster):
    paths = []
    for client in cluster.clients(
        cluster.key("log", log_content=True, guardrails=["mask"])
    ):
        response = client.responses.with_raw_response.create(
            model=GPT, input=EMAIL, extra_headers={"x-tyr-user": "greta"}
        )
        paths.append(f"requests/{response.headers['x-request-id']}/content")
        content = eventually("it is stored", lambda: cluster.admin(paths[-1]))
        assert (
            re.search(PLACEHOLDER, json.dumps(content["input"])) and content["output"]
        )
    eventually(
        "all are recorded", lambda: len(cluster.admin("usage?key=log")["data"]) == 3
    )
    assert cluster.admin("content/erase", {"user": "greta"})["records"] == 3
    assert [cluster.admin(path) for path in paths] == [None] * 3
    assert "greta" not in json.dumps(cluster.admin("usage?key=log"))


def test_one_edit_of_a_profile_changes_its_keys_on_every_node(cluster):
    profile = {"name": "staff", "providers": PROVIDERS}
    cluster.admin("access-profiles", profile)
    keys = [
        cluster.key(f"staff-{it}", access_profile="staff", providers=[])
        for it in range(3)
    ]
    clients = [client for key in keys for client in cluster.clients(key)]
    assert {echo(client, EMAIL) for client in clients} == {EMAIL}
    cluster.admin("access-profiles/staff", profile | {"guardrails": ["block"]}, "PUT")
    for client in clients:
        with pytest.raises(openai.BadRequestError, match="it contains: email"):
            echo(client, EMAIL)


def test_claude_code_completes_a_tool_loop_with_masking(cluster, tmp_path):
    key = cluster.key("agent", guardrails=["mask"], log_content=True)
    command = json.dumps({"command": "printf %s@%s anna.berg example.com"})
    prompt = f"[[mock thinking tool=Bash args='{command}']] run it"
    done = claude(
        cluster.urls[2],
        tmp_path,
        prompt,
        "--allowedTools",
        "Bash(printf:*)",
        ANTHROPIC_AUTH_TOKEN=key,
    )
    result = json.loads(done.stdout)
    assert not result["is_error"] and result["num_turns"] >= 2, told(done)
    assert re.match(f"done: {PLACEHOLDER}", result["result"]), told(done)

    def logged():
        records = cluster.admin("usage?key=agent")["data"]
        text = json.dumps(
            [cluster.admin(f"requests/{it['request_id']}/content") for it in records]
        )
        return "tool_call_response" in text and text

    assert EMAIL not in eventually("the tool's result is in the log", logged)
