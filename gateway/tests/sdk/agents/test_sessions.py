"""Claude Code and Codex lose their cache in each way, and Tyr's causes agree with the provider's ledger."""

import json
import time
import urllib.request
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from typing import ClassVar

import pytest
from coding_agents import claude, codex, told
from subagent_provider import ASTRA, FINISHED, MAIN, OPUS, Anthropic, OpenAi, Plan
from test_subagents import BUDGET, serving

# Importing `processes` has put these on the path.
import fleet  # isort: skip
from nodes import eventually  # isort: skip

pytestmark = pytest.mark.system_tier

LIFETIME_SECONDS = 300
PLAN = Plan(reads=3, file_tokens=4000, subagents=2, output_tokens=100)
PRICE = "price: {input: 1, cache_read: 0.1, cache_write: 1, output: 5}, max_output_tokens: 128000"
NANO_USD_PER_MISSED_TOKEN = 900
PROMPT = "Have subagents review the code."


class Ledger:
    """Gives a provider a cache for each model and credential, which expires. Books what each disturbance costs."""

    # An agent is disturbed by further arguments, or by a change in the transcript that it resumes.
    settings: ClassVar = {}
    edits: ClassVar = {"history": ("module main_1", "module edited")}

    def __init__(self, home):
        super().__init__(PLAN, home)
        self.caches, self.last_use, self.last_tokens = {}, time.monotonic(), 0
        self.disturbance, self.credential, self.arguments = None, None, []
        self.missed = Counter()

    def admits(self, credential):
        self.credential = credential
        return self.disturbance != "account" or "spare" in credential

    def look_up(self, request):
        if time.monotonic() > self.last_use + LIFETIME_SECONDS:
            self.caches.clear()
        self.last_use = time.monotonic()
        self.cache = self.caches.setdefault((self.credential, request["model"]), set())
        cached, total, prefixes = super().look_up(request)
        if self.agent_of(request) == MAIN:
            lost = max(0, min(self.last_tokens, total) - cached)
            self.missed[self.disturbance] += lost * NANO_USD_PER_MISSED_TOKEN
            self.last_tokens = total
        return cached, total, prefixes

    def next_step(self, agent, turn, prompt):
        return (FINISHED, []) if self.disturbance else super().next_step(agent, turn, prompt)

    def disturb(self, cause):
        """Each changed setting stays for the later turns."""
        self.disturbance = cause
        self.arguments += self.settings.get(cause, [])
        if cause == "model":
            self.model = self.other_model
        elif cause == "provider":
            self.caches.clear()
        elif cause == "idle":
            time.sleep(LIFETIME_SECONDS + 5)
        elif cause in self.edits:
            for transcript in self.home.rglob("*.jsonl"):
                transcript.write_text(transcript.read_text().replace(*self.edits[cause]))


class ClaudeCode(Ledger, Anthropic):
    kind, model, other_model = "anthropic", OPUS, "claude-opus-5"
    spare = ""
    settings: ClassVar = {
        "system": ["--append-system-prompt", "Be brief.", "--system-prompt-snapshot", "off"],
        "tools": ["--disallowedTools", "Edit"],
    }

    def run(self, url):
        resume = ["--continue"] if self.disturbance else []
        return claude(url, self.home, PROMPT, *resume, *self.arguments, ANTHROPIC_MODEL=self.model)


class Codex(Ledger, OpenAi):
    kind, model, other_model, sockets = "openai", ASTRA, "gpt-6-sol", False
    spare = "responses_api: true, "
    # Codex appends changed settings to the conversation, which keeps the cache.
    edits = Ledger.edits | {
        "system": ("You are Codex, an", "You are Codex, a brief"),
        "tools": ('"name":"wait"', '"name":"await"'),
    }

    def run(self, url):
        resume = ["resume", "--last"] if self.disturbance else []
        return codex(url, self.home, PROMPT, *self.arguments, *resume, model=self.model, sockets=self.sockets)


class CodexOverWebSocket(Codex):
    sockets = True


def only_session(gateway, provider):
    """Waits until Tyr has all turns that the provider has served."""
    node = gateway.nodes[0]
    request = urllib.request.Request(
        f"http://{node.host}:{node.admin}/api/usage", headers={"authorization": f"Bearer {fleet.ADMIN}"}
    )

    def read(path):
        request.full_url = f"http://{node.host}:{node.admin}/api/{path}"
        with urllib.request.urlopen(request, timeout=60) as response:
            return json.load(response)["data"]

    turns = provider.turns.total()
    eventually("all turns are stored", lambda: sum(it["cost_nano_usd"] > 0 for it in read("usage?limit=1000")) == turns)
    (session,) = read("sessions")
    return session


def work(provider):
    """Returns the cost of the misses by cause, according to the provider and to Tyr."""
    spare = (
        f"  - {{name: spare, kind: {provider.kind}, base_url: 'http://127.0.0.1:{provider.server_port}/v1',"
        f" {provider.spare}allow_private_addresses: true, keys: [{{name: main, value: sk-upstream-spare-0000000000}}]}}\n"
    )
    models = "".join(
        f"  - {{name: {model}, provider: {name}, {PRICE}}}\n"
        for model in (provider.model, provider.other_model)
        for name in (provider.kind, "spare")
    )
    with serving(provider, BUDGET, models=models, providers=spare) as gateway:
        for cause in (None, "nothing", "provider", "history", "system", "tools", "model", "idle", "account"):
            provider.disturb(cause)
            done = provider.run(gateway.url)
            assert done.returncode == 0 and FINISHED in done.stdout, f"{cause}: {told(done)}"
            if cause == "nothing":
                session = only_session(gateway, provider)
                assert (session["subagents"], session["cache_misses"]) == (PLAN.subagents, [])
        misses = only_session(gateway, provider)["cache_misses"]
        assert all(gateway.metric("tyr_cost_nano_usd_total")), "a node has served nothing"
    return +provider.missed, Counter({it["cause"]: it["cost_nano_usd"] for it in misses})


def test_the_missed_dollars_get_their_causes(tmp_path_factory):
    providers = [kind(tmp_path_factory.mktemp("home")) for kind in (ClaudeCode, Codex, CodexOverWebSocket)]
    # The agents share the wait for the end of the cache's lifetime.
    with ThreadPoolExecutor() as threads:
        results = list(threads.map(work, providers))
    for provider, (ledger, found) in zip(providers, results, strict=True):
        print(type(provider).__name__, dict(ledger), dict(found))
    for ledger, found in results:
        assert set(found) == {"model", "account", "tools", "system", "history", "idle", "provider"}
        assert (ledger & found).total() >= 0.95 * max(ledger.total(), found.total())
