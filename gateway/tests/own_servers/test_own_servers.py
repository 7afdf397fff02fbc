"""The official SDKs, through Tyr, against real Ollama and llama.cpp with SmolLM2-135M-Instruct.

The mock provider is the cloud, and the second choice of the alias `assistant`.
"""

import contextlib
import json
import os
import re
import subprocess
import sys
from pathlib import Path

import anthropic
import openai
import pytest

HERE = Path(__file__).parent
sys.path.insert(0, str(HERE.parent / "sdk"))

from processes import (
    ADMIN,
    KEY,
    NARROW_KEY,
    ROOT,
    Mock,
    Process,
    binary,
    eventually,
    free_port,
)

STORY = [{"role": "user", "content": "Tell me a long story about a dog."}]
PIXEL = "iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR42mNk+M9QDwADhgGAWjR9awAAAABJRU5ErkJggg=="


class Server:
    def __init__(self, profile, port, command, folder):
        self.profile, self.port, self.command, self.folder = (
            profile,
            port,
            command,
            folder,
        )
        self.start()

    def start(self):
        self.process = Process(
            self.profile, self.command, self.folder / f"{self.profile}.log"
        )
        path = "/api/version" if self.profile == "ollama" else "/health"
        self.process.await_ready(f"http://127.0.0.1:{self.port}{path}")


@pytest.fixture(scope="module")
def servers(request, tmp_path_factory):
    folder, ports = tmp_path_factory.mktemp("servers"), (free_port(), free_port())
    env = ["env", f"HOME={folder}", "OMP_NUM_THREADS=1", "MKL_NUM_THREADS=1"]
    ollama = [
        *env,
        f"OLLAMA_HOST=127.0.0.1:{ports[0]}",
        f"OLLAMA_MODELS={ROOT}/.cache/ollama-models",
        "OLLAMA_NO_CLOUD=1",
        "OLLAMA_CONTEXT_LENGTH=1024",
        "ollama",
    ]
    first = Server("ollama", ports[0], [*ollama, "serve"], folder)
    request.addfinalizer(lambda: first.process.end())
    subprocess.run(
        [*ollama, "create", "smol", "-q", "q8_0", "-f", HERE / "Modelfile"],
        check=True,
        timeout=600,
    )
    shown = subprocess.check_output([*ollama, "show", "--modelfile", "smol"], text=True)
    weights = re.search(r"^FROM (.*)", shown, re.MULTILINE)[1]
    flags = f"-a smol --host 127.0.0.1 --port {ports[1]} -t 1 -tb 1 -c 1024 -np 1 -ub 16 --offline --no-webui"
    second = Server(
        "llama-cpp",
        ports[1],
        [*env, "llama-server", "-m", weights, *flags.split()],
        folder,
    )
    request.addfinalizer(lambda: second.process.end())
    return {server.profile: server for server in (first, second)}


class Gateway:
    def __init__(self, server, cloud, folder):
        self.server, self.cloud = server, cloud
        port, admin = free_port(), free_port()
        (folder / "tyr.yaml").write_text(f"""version: 1
server: {{listen: "127.0.0.1:{port}", admin_listen: "127.0.0.1:{admin}", data_dir: {folder}/data, shutdown_delay: 0s}}
store: {{path: {folder}/data/tyr.db}}
admin: {{tokens: [{{name: ops, role: admin, value: {ADMIN}}}]}}
providers:
  - {{name: local, profile: {server.profile}, base_url: "http://127.0.0.1:{server.port}", allow_private_addresses: true,
     models: ["*"], capacity: 1}}
  - {{name: cloud, base_url: "{cloud.url}/v1", allow_private_addresses: true, keys: [{{value: none}}]}}
models:
  - {{name: large, provider: cloud, price: {{input: 1, output: 10}}}}
  - {{name: assistant, choices: [local/smol, cloud/large]}}
virtual_keys:
  - {{name: app, value: {KEY}, providers: [{{name: local}}, {{name: cloud}}]}}
  - {{name: private, value: {NARROW_KEY}, providers: [{{name: local}}]}}
""")
        self.process = Process(
            "tyr",
            [binary("TYR_BIN", "tyr"), "serve", "--conf", folder / "tyr.yaml"],
            folder / "tyr.log",
        )
        self.process.await_ready(f"http://127.0.0.1:{admin}/readyz")
        self.url = f"http://127.0.0.1:{port}"
        self.admin_url = f"http://127.0.0.1:{admin}"
        self.app, self.private = (
            openai.OpenAI(base_url=f"{self.url}/v1", api_key=key, max_retries=0)
            for key in (KEY, NARROW_KEY)
        )

    def stays_local(self, content="Hi"):
        before = self.cloud.requests()
        self.app.chat.completions.create(
            model="assistant",
            max_tokens=1,
            messages=[{"role": "user", "content": content}],
        )
        return self.cloud.requests() == before


@pytest.fixture(params=["ollama", "llama-cpp"])
def gateway(request, servers, tmp_path):
    cloud = Mock(tmp_path)
    request.addfinalizer(cloud.process.end)
    gateway = Gateway(servers[request.param], cloud, tmp_path)
    request.addfinalizer(gateway.process.end)
    return gateway


def test_each_protocol_keeps_to_its_output_bound(gateway):
    client, common = gateway.private, {"model": "smol", "temperature": 0}
    chat = client.chat.completions.create(
        **common, messages=STORY, max_completion_tokens=5
    )
    response = client.responses.create(**common, input=STORY, max_output_tokens=16)
    claude = anthropic.Anthropic(base_url=gateway.url, api_key=NARROW_KEY)
    with claude.messages.stream(model="smol", messages=STORY, max_tokens=4) as stream:
        message = stream.get_final_message()
    assert chat.choices[0].message.content and chat.usage.completion_tokens == 5
    assert response.output_text and response.usage.output_tokens == 16
    assert message.content[0].text and 0 < message.usage.output_tokens <= 4


def test_responses_follow_a_schema_and_never_lose_an_earlier_turn(gateway):
    schema = {
        "type": "object",
        "properties": {"colour": {"enum": ["green"]}},
        "required": ["colour"],
        "additionalProperties": False,
    }
    first = gateway.private.responses.create(
        model="smol",
        input="The door is green.",
        temperature=0,
        max_output_tokens=40,
        text={"format": {"type": "json_schema", "name": "door", "schema": schema}},
    )
    assert json.loads(first.output_text) == {"colour": "green"}
    with pytest.raises((openai.BadRequestError, openai.NotFoundError)):
        gateway.private.responses.create(
            model="smol", input="Which colour?", previous_response_id=first.id
        )


def test_a_long_prompt_goes_to_the_cloud(gateway):
    assert gateway.stays_local()
    if gateway.server.profile == "ollama":
        eventually(
            "Tyr knows the context",
            lambda: (
                1024 in gateway.app.models.retrieve("smol:latest").to_dict().values()
            ),
        )
    assert not gateway.stays_local("word " * 1_500)
    assert gateway.stays_local()


def test_refused_images_do_not_move_other_prompts_to_the_cloud(gateway):
    image = [
        {"type": "image_url", "image_url": {"url": f"data:image/png;base64,{PIXEL}"}}
    ]
    for _ in range(3):
        for _ in range(6):
            # Ollama ignores an image that its model cannot read.
            with contextlib.suppress(openai.InternalServerError):
                gateway.private.chat.completions.create(
                    model="smol",
                    max_tokens=1,
                    messages=[{"role": "user", "content": image}],
                )
        assert gateway.stays_local()


def test_a_busy_server_overflows_and_a_restarted_one_returns(gateway):
    with gateway.private.chat.completions.create(
        model="smol", messages=STORY, temperature=0, max_tokens=900, stream=True
    ):
        assert not gateway.stays_local()
    gateway.server.process.end()
    assert not any(gateway.stays_local() for _ in range(5))
    gateway.server.start()
    eventually("it is back in use", gateway.stays_local)


def test_init_finds_both_servers(servers, tmp_path):
    env = {
        "PATH": os.environ["PATH"],
        "OLLAMA_HOST": f"127.0.0.1:{servers['ollama'].port}",
        "LLAMA_ARG_PORT": str(servers["llama-cpp"].port),
    }
    tyr = binary("TYR_BIN", "tyr")
    said = subprocess.check_output([tyr, "init"], cwd=tmp_path, env=env, text=True)
    assert "added ollama" in said and '"model":"llama-cpp/smol"' in said
    subprocess.run(
        [tyr, "check", "--resolve", "--strict"], cwd=tmp_path, env=env, check=True
    )


def test_the_test_of_a_model_passes_although_it_declines_the_tool(gateway):
    command = "providers test --model local/smol --json --admin"
    finished = subprocess.run(
        [binary("TYR_BIN", "tyr"), *command.split(), gateway.admin_url],
        env={"TYR_ADMIN_TOKEN": ADMIN},
        capture_output=True,
        check=False,
    )
    checks = json.loads(finished.stdout)["checks"]
    texts = [check for check in checks if "tools" not in check["check"]]
    assert [check["result"] for check in texts] == ["passed"] * 8, checks
    assert not any(check["is_usage_estimated"] for check in texts), checks
    # This model has no template for tools. Ollama refuses them, and llama.cpp lets the model go on.
    expected = "failed" if gateway.server.profile == "ollama" else "not_shown"
    assert {check["result"] for check in checks if check not in texts} == {expected}
