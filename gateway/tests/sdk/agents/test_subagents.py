"""Claude Code and Codex work through three nodes, with list prices and a budget of $5 a day."""

import contextlib
import re
import tempfile
import threading
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
from coding_agents import Done, claude, codex, told
from processes import KEY
from subagent_provider import ASTRA, FINISHED, OPUS, Anthropic, OpenAi, Plan, Provider

# Importing `processes` has put these on the path.
import fleet  # isort: skip
import harness  # isort: skip
from nodes import eventually  # isort: skip

pytestmark = pytest.mark.system_tier

AGENTS = ["claude-code", "codex", "codex-websocket"]
MODELS = f"""\
  - {{name: {OPUS}, provider: anthropic, price: catalogue}}
  - {{name: {ASTRA}, provider: openai, price: catalogue}}
"""
BUDGET = "budgets: [{limit_usd: 5, every: 1d}]"
# This is the example of docs/governance.md.
RATE_LIMITS = "rate_limits: [{tokens: 200000, every: 1m}, {concurrent: 50}]"

# HAProxy chooses a node for each request, also on a connection that the agent keeps open.
BALANCER = """defaults
    mode http
    timeout connect 1m
    timeout client 2m
    timeout server 2m
listen tyr
    bind 127.0.0.1:{port}
    monitor-uri /ready
    balance roundrobin
"""


class Gateway:
    """Three nodes behind a load balancer, with one key that has `limits`. `lists` have further models and providers."""

    def __init__(
        self, processes: harness.Processes, provider: Provider, limits: str, **lists: str
    ) -> None:
        spare = ", {name: spare, weight: 0}" if "providers" in lists else ""
        grants = f"providers: [{{name: openai}}, {{name: anthropic}}{spare}]"
        key = f"  - {{name: developer, value: {KEY}, {grants}, {limits}}}\n"
        self.nodes = fleet.start_fleet(
            processes, "dev", provider.server_port, 3, more=key, **{"models": MODELS} | lists
        )
        eventually(
            "each node reaches the others",
            lambda: self.metric('tyr_cluster_members{state="up"}') == [3, 3, 3],
        )
        port, path = harness.free_port(), Path(processes.folder) / "haproxy.cfg"
        servers = (f"    server {it.process.name} {it.host}:{it.listen}\n" for it in self.nodes)
        path.write_text(BALANCER.format(port=port) + "".join(servers))
        processes.start("haproxy", ["haproxy", "-db", "-f", path], port, "/ready")
        self.url = f"http://127.0.0.1:{port}"

    def series(self, prefix: str) -> list[list[str]]:
        """Returns for each node the lines of its metrics that start with `prefix`."""
        headers = {"authorization": f"Bearer {fleet.ADMIN}"}
        found = []
        for node in self.nodes:
            url = f"http://{node.host}:{node.admin}/metrics"
            request = urllib.request.Request(url, headers=headers)
            with urllib.request.urlopen(request, timeout=60) as response:
                text = response.read().decode()
            found.append(re.findall(f"(?m)^{re.escape(prefix)}.*", text))
        return found

    def metric(self, prefix: str) -> list[int]:
        return [sum(int(line.split()[-1]) for line in lines) for lines in self.series(prefix)]

    def refusals(self) -> list[str]:
        lines = self.series("tyr_refusals_total") + self.series("tyr_limit_refusals_total")
        return [line for of_node in lines for line in of_node if not line.endswith(" 0")]

    def dollars(self) -> float:
        return sum(self.metric("tyr_cost_nano_usd_total")) / 1e9


@contextlib.contextmanager
def serving(provider: Provider, limits: str, **lists: str) -> Iterator[Gateway]:
    with contextlib.ExitStack() as cleanup:
        cleanup.enter_context(provider)
        threading.Thread(target=provider.serve_forever).start()
        cleanup.callback(provider.shutdown)
        # Postgres does not run as root, so it cannot enter the folders of pytest.
        folder = cleanup.enter_context(tempfile.TemporaryDirectory(prefix="tyr-agents-"))
        yield Gateway(cleanup.enter_context(harness.Processes(folder)), provider, limits, **lists)


def provider_for(agent: str, plan: Plan, home: Path) -> Provider:
    return (Anthropic if agent == "claude-code" else OpenAi)(plan, home)


def run(agent: str, gateway: Gateway, home: Path) -> Done:
    prompt = "Have subagents review the code."
    if agent == "claude-code":
        return claude(gateway.url, home, prompt, ANTHROPIC_MODEL=OPUS)
    return codex(gateway.url, home, prompt, model=ASTRA, sockets=agent == "codex-websocket")


@pytest.mark.parametrize("agent", AGENTS)
def test_parallel_subagents_finish_without_a_refusal(agent: str, tmp_path: Path) -> None:
    # Codex runs at most three. They inherit 63,000 tokens each, which fit the limit only as cached.
    subagents = 5 if agent == "claude-code" else 3
    # A WebSocket keeps the main agent on one node. The others have not seen its prompt, so they
    # reserve it as uncached, and its forks may have to wait.
    at_once = 1 if agent == "codex-websocket" else subagents
    plan = Plan(reads=6, file_tokens=8000, subagents=subagents, output_tokens=400, at_once=at_once)
    provider = provider_for(agent, plan, tmp_path)
    with serving(provider, f"{BUDGET}, {RATE_LIMITS}") as gateway:
        done = run(agent, gateway, tmp_path)
        assert not gateway.refusals(), told(done)
        assert done.returncode == 0 and FINISHED in done.stdout, told(done)
        assert not provider.barrier.broken, "the subagents had to wait for each other"
        assert all(gateway.metric("tyr_cost_nano_usd_total")), "a node has served nothing"
        # Failed reads would leave the prompts too small to strain the limits.
        assert provider.largest_prompt > plan.reads * plan.file_tokens
        assert gateway.dollars() > 0.5


@pytest.mark.parametrize("agent", AGENTS)
def test_an_agent_stops_and_says_why_when_the_money_is_spent(agent: str, tmp_path: Path) -> None:
    plan = Plan(reads=60, file_tokens=100, subagents=0, output_tokens=10_000)
    # $5 buy more tokens of Opus than the rate limit allows in a minute, so it would only delay the end.
    with serving(provider_for(agent, plan, tmp_path), BUDGET) as gateway:
        done = run(agent, gateway, tmp_path)
        assert done.returncode != 0 and "budget of $5" in done.stdout, told(done)
        assert sum(gateway.metric("tyr_limit_refusals_total")) == 1, "the agent tried again"
        assert gateway.dollars() > 4, told(done)
