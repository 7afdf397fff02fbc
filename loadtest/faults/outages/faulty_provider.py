"""A provider whose fault can be switched on and off.

`mock-llm` fails where a request tells it to, so it would fail at the fallback too.
"""

import asyncio
import json
import subprocess
import time
from contextlib import suppress

import harness
from aiohttp import web
from scenarios import ErrorResponse, NetworkFault, Scenario, Scope

OUTPUT = "from-the-first-choice"
OVERSIZED_BYTES = 400_000
CREDENTIALS = ["upstream-secret-first", "upstream-secret-second"]
# With equal weights, the few requests of the low rate can all miss the refused key, so that nothing fails.
WEIGHTS = [9, 1]
MODELS = ["main", "sibling"]
# Long enough that a fault catches requests in flight.
GENERATION_SECONDS = 0.1


def filter_port(port: int, fault: NetworkFault, is_on: bool) -> None:
    """Begins or ends a fault of one TCP port."""
    if subprocess.check_output(["ip", "route"], timeout=30):
        raise RuntimeError("this needs a network namespace of its own, without routes")
    # A reset comes from the port itself, and must get through.
    sides = ["--dport"] if fault is NetworkFault.RESET else ["--dport", "--sport"]
    for side in sides:
        rule = f"{'-A' if is_on else '-D'} INPUT -i lo -p tcp {side} {port} -j {fault.value}"
        subprocess.run(["iptables", "--wait", *rule.split()], check=True, timeout=30)


def completion(field: str, content: str, finish_reason: str | None) -> str:
    message = {"role": "assistant", "content": content}
    choice = {"index": 0, field: message, "finish_reason": finish_reason}
    usage = {"prompt_tokens": 1, "completion_tokens": 1} if finish_reason else None
    return json.dumps({"id": "drill", "choices": [choice], "usage": usage})


class FaultyProvider:
    def __init__(self, name: str, scenario: Scenario) -> None:
        self.name = name
        self.scenario = scenario
        endpoints = 2 if scenario.scope is Scope.ENDPOINT else 1
        self.ports = [harness.free_port() for _ in range(endpoints)]
        self.is_failing = False
        # When the part that the fault affects has served requests.
        self.served_at = list[float]()

    def configuration(self) -> dict[str, object]:
        """Timeouts, retries and health have their defaults."""
        keys = (
            CREDENTIALS if self.scenario.scope is Scope.CREDENTIAL else CREDENTIALS[:1]
        )
        return {
            "name": self.name,
            "kind": "openai",
            "allow_private_addresses": True,
            "keys": [
                {"name": f"key{index}", "value": key, "weight": WEIGHTS[index]}
                for index, key in enumerate(keys)
            ],
            "endpoints": [
                {"base_url": f"http://127.0.0.1:{port}/v1", "priority": priority}
                for priority, port in enumerate(self.ports, 1)
            ],
        }

    async def set_failing(self, is_failing: bool) -> None:
        self.is_failing = is_failing
        if isinstance(fault := self.scenario.fault, NetworkFault):
            await asyncio.to_thread(filter_port, self.ports[0], fault, is_failing)

    async def respond(self, request: web.Request) -> web.StreamResponse:
        body = await request.json()
        is_affected = {
            Scope.PROVIDER: True,
            Scope.ENDPOINT: request.host.endswith(f":{self.ports[0]}"),
            Scope.CREDENTIAL: CREDENTIALS[0] in request.headers["authorization"],
            Scope.MODEL: body["model"] == MODELS[0],
            Scope.PROMPT: (request.content_length or 0) > OVERSIZED_BYTES,
        }[self.scenario.scope]
        fault = self.scenario.fault
        if is_affected and self.is_failing and isinstance(fault, ErrorResponse):
            error = {"type": fault.code, "code": fault.code, "message": "A drill."}
            headers = (
                {"retry-after": str(fault.retry_after)} if fault.retry_after else {}
            )
            return web.json_response(
                {"error": error}, status=fault.status, headers=headers
            )
        if is_affected or self.scenario.scope is Scope.PROMPT:
            self.served_at.append(time.monotonic())
        if not body["stream"]:
            await asyncio.sleep(GENERATION_SECONDS)
            return web.json_response(text=completion("message", OUTPUT, "stop"))
        stream = web.StreamResponse(headers={"content-type": "text/event-stream"})
        with suppress(ConnectionError):
            await stream.prepare(request)
            await stream.write(
                f"data: {completion('delta', OUTPUT, None)}\n\n".encode()
            )
            await asyncio.sleep(GENERATION_SECONDS)
            await stream.write(
                f"data: {completion('delta', '', 'stop')}\n\ndata: [DONE]\n\n".encode()
            )
        return stream
