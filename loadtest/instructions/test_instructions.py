"""Counts the instructions of one request with callgrind, which hardly depend on the machine.

Only the threads that work on requests count. The figures are those of a debug build with the
compiler wrapper of `.ci/run`.
"""

import http.client
import json
import os
import pathlib
import re
import subprocess
import sys
from collections.abc import Callable, Iterator

import pytest

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "lib"))
import harness
import shapes
import token_issuer

# An improvement fails too until it lowers them, or it would hide a later regression.
# Raise them only for a change that is worth its cost.
EXPECTED = {
    "unary": 835_000,
    "stream": 2_283_000,
    "agent": 5_260_000,
    "agent-translated": 16_750_000,
}
TOLERANCE = 0.05
# Fewer codegen units may save a little.
IMPROVEMENT = 0.10

TEAMS = 1_000
ROUNDS = 3
PROMPT = "Plain words about the sea. " * 70


class Node:
    """A node under callgrind, which counts only on demand."""

    def __init__(
        self, processes: harness.Processes, edit: Callable[[str], str] = str
    ) -> None:
        self.folder = pathlib.Path(processes.folder)
        _, upstream = harness.start_mock(
            processes, "dev", "--no-record", "--tokens", "100"
        )
        listen, admin = harness.free_port(), harness.free_port()
        config = harness.tyr_config(
            self.folder, listen, admin, upstream, limit=50, threads=1
        )
        config.write_text(edit(config.read_text()))
        self.model = "gpt-4o-mini"
        self.key = harness.KEYS["load"]
        env = {
            "TYR_LOADTEST_ADMIN": "a" * 32,
            "TYR_LOADTEST_UPSTREAM": "sk-upstream",
            "RUST_LOG": "info",
        }
        callgrind = [
            "valgrind",
            "--tool=callgrind",
            "--instr-atstart=no",
            "--separate-threads=yes",
        ]
        program = [
            f"--callgrind-out-file={self.folder}/out",
            harness.binary("tyr", "dev"),
            "serve",
            "--conf",
            config,
        ]
        process = processes.start(
            "tyr", [*callgrind, *program], admin, "/readyz", env, seconds=600
        )
        self.pid, self.dumps = process.pid, 0
        self.client = http.client.HTTPConnection("127.0.0.1", listen, timeout=60)

    def control(self, *command: str) -> None:
        subprocess.run(
            ["callgrind_control", *command, str(self.pid)],
            check=True,
            capture_output=True,
        )

    def request(self, shape: str, key: str | None = None) -> None:
        body = {
            "model": self.model,
            "stream": shape == "stream",
            "messages": [{"role": "user", "content": PROMPT}],
        }
        headers = {
            "content-type": "application/json",
            "authorization": f"Bearer {key or self.key}",
        }
        path, payload = "/v1/chat/completions", json.dumps(body)
        if shape in shapes.SHAPES:
            path, payload = shapes.PATH, shapes.SHAPES[shape].body
            headers = shapes.HEADERS
        self.client.request("POST", path, payload, headers)
        response = self.client.getresponse()
        text = response.read()
        assert response.status == 200, text

    def instructions(self, shape: str) -> float:
        """Returns the instructions of one request.

        A busy machine splits responses into more reads, so the lowest of several rounds counts.
        """
        count = 3 if shape in shapes.SHAPES else 20
        for _ in range(count):
            self.request(shape)
        # Each switch makes Valgrind translate the program again, which takes seconds.
        self.control("--instr=on")
        lowest = min(self.round(shape, count) for _ in range(ROUNDS))
        self.control("--instr=off")
        return lowest

    def round(self, shape: str, count: int) -> float:
        self.control("--zero")
        for _ in range(count):
            self.request(shape)
        self.control("--dump")
        self.dumps += 1
        # One file for each thread. Large requests are translated on other threads.
        threads = [it.read_text() for it in self.folder.glob(f"out.{self.dumps}-*")]
        working = "".join(
            it for it in threads if re.search("process_new_http|Offload", it)
        )
        assert working, "no thread has served requests"
        return (
            sum(map(int, re.findall(r"^totals: (\d+)", working, re.MULTILINE))) / count
        )


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    os.environ.setdefault("MOCK_LLM_BIN", os.environ.get("MOCK_BIN", ""))
    with harness.Processes(tmp_path_factory.mktemp("instructions")) as processes:
        yield Node(processes)


@pytest.mark.parametrize("shape", EXPECTED)
def test_a_request_takes_as_many_instructions_as_before(node: Node, shape: str) -> None:
    count, expected = node.instructions(shape), EXPECTED[shape]
    print(f"{shape}: {count:,.0f} instructions")
    assert 1 - IMPROVEMENT <= count / expected <= 1 + TOLERANCE, (
        f"{count:,.0f} instructions instead of {expected:,}"
    )


def team_key(team: int) -> str:
    return f"sk-tyr-instructions-{team:04}"


def add_teams(config: str) -> str:
    """Adds the teams, and two models whose limits differ only in `fair`."""
    limit = "tokens: 1000000000, every: 1h"
    sections = {
        "models": [
            f"name: {name}, provider: openai, price: {{input: 1, output: 1}}, rate_limits: [{{{limit}, fair: {fair}}}]"
            for name, fair in (("fifo", "false"), ("fair", "true"))
        ],
        "teams": [f"name: t{team}" for team in range(TEAMS)],
        "virtual_keys": [
            f"name: k{team}, value: {team_key(team)}, team: t{team}, providers: [{{name: openai}}]"
            for team in range(TEAMS)
        ],
    }
    for name, entries in sections.items():
        lines = "".join(f"  - {{{entry}}}\n" for entry in entries)
        config = config.replace(f"\n{name}:\n", f"\n{name}:\n{lines}")
    return config


@pytest.mark.system_tier
def test_fair_shares_of_many_teams_cost_little(tmp_path: pathlib.Path) -> None:
    os.environ.setdefault("MOCK_LLM_BIN", os.environ.get("MOCK_BIN", ""))
    with harness.Processes(tmp_path) as processes:
        node = Node(processes, add_teams)
        node.model = "fair"
        for team in range(TEAMS):
            node.request("unary", team_key(team))
        with_shares = node.instructions("unary")
        node.model = "fifo"
        without_shares = node.instructions("unary")
    print(f"fair: {with_shares:,.0f} instructions instead of {without_shares:,.0f}")
    assert with_shares <= without_shares * 1.05


def add_workload(config: str) -> str:
    """Lets a token authenticate as the key `load`."""
    identities = json.dumps(token_issuer.identities("load"))
    name = "  - name: load\n"
    config = config.replace(name, f"{name}    identities: {identities}\n")
    return f"{config}\ngovernance: {json.dumps({'issuers': [token_issuer.entry()]})}\n"


@pytest.mark.system_tier
def test_a_repeated_token_costs_little_more_than_a_key(tmp_path: pathlib.Path) -> None:
    os.environ.setdefault("MOCK_LLM_BIN", os.environ.get("MOCK_BIN", ""))
    with harness.Processes(tmp_path) as processes:
        node = Node(processes, add_workload)
        with_key = node.instructions("unary")
        node.key = token_issuer.token("load")
        with_token = node.instructions("unary")
    print(f"token: {with_token:,.0f} instructions instead of {with_key:,.0f}")
    assert with_token <= with_key * 1.05
