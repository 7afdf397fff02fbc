"""One fault at one request rate: traffic begins, the provider fails, and it is repaired."""

import asyncio
import itertools
import time
from contextlib import suppress

import aiohttp
from faulty_provider import MODELS, OUTPUT, OVERSIZED_BYTES, FaultyProvider
from figures import ALERT_SECONDS_MAX, RECOVERY_SECONDS_MAX, Call, Figures
from scenarios import Scenario, Scope

FALLBACK = "fallback"
SIBLING_RATE_MAX = 10


class Trial:
    def __init__(self, scenario: Scenario, rate: float) -> None:
        self.scenario = scenario
        self.rate = rate
        # No name is a part of another, so the text of an alert identifies its trial.
        name = f"{scenario.name}-every-{1000 / rate:.0f}ms"
        self.provider = FaultyProvider(name, scenario)
        self.figures = Figures(scenario, rate)
        # Long enough for a request on each of the three nodes.
        self.round_seconds = max(5, 3 / rate)
        # Five requests earn a node one retry, and only the second half is judged.
        rounds = 0 if scenario.has_fallback else 10
        self.fault_seconds = max(ALERT_SECONDS_MAX, rounds * self.round_seconds)

    def models(self) -> list[dict[str, object]]:
        provider = self.provider.name
        fallback = [f"{FALLBACK}/spare"] if self.scenario.has_fallback else []
        models = list[dict[str, object]]()
        for model in MODELS:
            models.append({"name": model, "provider": provider, "price": "free"})
            models.append(
                {
                    "name": f"{provider}-{model}",
                    "choices": [f"{provider}/{model}", *fallback],
                }
            )
        return models

    async def run(self, nodes: list[aiohttp.ClientSession]) -> None:
        async with asyncio.TaskGroup() as tasks:

            async def send_at(rate: float, model: str) -> None:
                # An open loop: slow responses do not lower the rate.
                start = time.monotonic()
                for number, node in enumerate(itertools.cycle(nodes)):
                    await asyncio.sleep(start + number / rate - time.monotonic())
                    tasks.create_task(self.call(node, model, "hi", number % 2 == 1))

            flows = [tasks.create_task(send_at(self.rate, MODELS[0]))]
            if self.scenario.scope is Scope.MODEL:
                flows.append(
                    tasks.create_task(
                        send_at(min(self.rate, SIBLING_RATE_MAX), MODELS[1])
                    )
                )
            # The fault begins between two requests.
            await asyncio.sleep(self.round_seconds - 0.5 / self.rate)
            await self.fail(nodes)
            await self.await_recovery()
            for flow in flows:
                flow.cancel()

    async def fail(self, nodes: list[aiohttp.ClientSession]) -> None:
        await self.provider.set_failing(True)
        self.figures.began_at = time.monotonic()
        for node in nodes:
            if self.scenario.scope is Scope.PROMPT:
                await self.call(node, MODELS[0], "word" * (OVERSIZED_BYTES // 4), False)
            await asyncio.sleep(self.fault_seconds / len(nodes))
        self.figures.repaired_at = time.monotonic()
        await self.provider.set_failing(False)

    async def await_recovery(self) -> None:
        figures = self.figures
        deadline = figures.repaired_at + RECOVERY_SECONDS_MAX + self.round_seconds
        while time.monotonic() < deadline:
            await asyncio.sleep(1)
            figures.recovery_seconds = self.recovery_seconds()
            is_resolved = not figures.alerts or figures.resolved_seconds() is not None
            if is_resolved and figures.recovery_seconds is not None:
                return

    def recovery_seconds(self) -> float | None:
        """Until the repaired part serves again, and the first choice has all traffic for a round."""
        repaired_at = self.figures.repaired_at
        calls = self.figures.calls
        served = [moment for moment in self.provider.served_at if moment > repaired_at]
        if not served:
            return None
        elsewhere = [call.sent_at for call in calls if not call.is_from_first_choice]
        recovered_at = max([served[0], *elsewhere])
        is_stable = calls[-1].sent_at >= recovered_at + self.round_seconds
        return recovered_at - repaired_at if is_stable else None

    async def call(
        self, node: aiohttp.ClientSession, model: str, prompt: str, is_stream: bool
    ) -> None:
        body = {
            "model": f"{self.provider.name}-{model}",
            "messages": [{"role": "user", "content": prompt}],
            "stream": is_stream,
            "max_tokens": 2,
        }
        sent_at = time.monotonic()
        received = b""
        attempts = 0
        is_complete = False
        with suppress(aiohttp.ClientError, TimeoutError):
            async with node.post("/v1/chat/completions", json=body) as response:
                listed = response.headers.get("x-tyr-attempts")
                attempts = len(listed.split(", ")) if listed else 0
                async for chunk in response.content.iter_any():
                    received += chunk
                end = b"[DONE]" if is_stream else b"finish_reason"
                is_complete = (
                    response.ok and end in received and b'"error"' not in received
                )
        is_healthy = {
            Scope.PROVIDER: False,
            Scope.MODEL: model != MODELS[0],
            Scope.PROMPT: len(prompt) < OVERSIZED_BYTES,
        }.get(self.scenario.scope, True)
        self.figures.calls.append(
            Call(
                sent_at=sent_at,
                seconds=time.monotonic() - sent_at,
                is_healthy=is_healthy,
                is_stream=is_stream,
                is_complete=is_complete,
                is_from_first_choice=OUTPUT.encode() in received,
                attempts=attempts,
            )
        )
