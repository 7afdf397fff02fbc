"""One tyr in front of a provider of each kind."""

import json
import tempfile
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

from processes import ADMIN, Process, binary, eventually, free_port
from provider import Provider

# A model of each kind of provider, by the name that the provider has in the configuration.
MODELS = {
    "openai": "gpt-6-luna",
    "openai-chat": "gpt-5.6-terra",
    "deepseek": "deepseek-v4-pro",
    "anthropic": "claude-opus-5-5",
    "gemini": "gemini-3.8-flash",
    "bedrock": "global.anthropic.claude-opus-5-5",
}
OLDER = "claude-haiku-4-5"


def key(client: str) -> str:
    """The virtual key of a client: its usage records tell it from the others."""
    return f"sk-tyr-translation-{client:->20}"


def configuration(
    folder: Path,
    ports: tuple[int, int],
    provider: str,
    clients: list[str],
    keep_alive: str,
) -> dict[str, Any]:
    kinds = {
        "openai": {
            "kind": "openai",
            "responses_api": True,
            "base_url": f"{provider}/v1",
        },
        "openai-chat": {
            "kind": "openai",
            "responses_api": False,
            "base_url": f"{provider}/v1",
        },
        "deepseek": {
            "kind": "openai",
            "responses_api": False,
            "base_url": f"{provider}/v1",
        },
        # By default, Tyr reads on at these three after a client has left: the first has reasoned for
        # a key without a history, and the others bill the whole response anyway.
        "anthropic": {
            "kind": "anthropic",
            "base_url": provider,
            "on_disconnect": "cancel",
        },
        "gemini": {"kind": "gemini", "base_url": provider, "on_disconnect": "cancel"},
        "bedrock": {"kind": "bedrock", "base_url": provider, "on_disconnect": "cancel"},
    }
    shared = {
        "allow_private_addresses": True,
        "keys": [{"name": "main", "value": "sk-upstream-0001"}],
        "retries": {"max": 0},
    }
    models = [*MODELS.items(), ("anthropic", OLDER)]
    price = {"input": 1, "cache_read": 0.1, "cache_write": 1.25, "output": 5}
    return {
        "version": 1,
        "server": {
            "listen": f"127.0.0.1:{ports[0]}",
            "admin_listen": f"127.0.0.1:{ports[1]}",
            "data_dir": f"{folder}/data",
            "keep_alive": keep_alive,
            "max_thread_delay": "10m",
        },
        "admin": {"tokens": [{"name": "sdk", "role": "admin", "value": ADMIN}]},
        "store": {"type": "sqlite", "path": f"{folder}/tyr.db"},
        "providers": [{"name": name, **kind, **shared} for name, kind in kinds.items()],
        "models": [
            {
                "name": model,
                "provider": name,
                "price": price,
                "max_output_tokens": 64_000,
            }
            for name, model in models
        ],
        "virtual_keys": [
            {
                "name": client,
                "value": key(client),
                "providers": [{"name": name} for name in kinds],
            }
            for client in clients
        ],
    }


class Stack:
    """The processes; `end` must be called."""

    def __init__(
        self,
        clients: list[str],
        keep_alive: str = "15s",
        overrides: Callable[[str], dict[str, Any]] = lambda _: {},
    ) -> None:
        """`overrides` gets the provider's URL, and returns sections of the configuration."""
        self.folder = tempfile.TemporaryDirectory(prefix="tyr-translation-")
        folder = Path(self.folder.name)
        self.provider = Provider()
        ports = free_port(), free_port()
        self.url, self.admin = (f"http://127.0.0.1:{port}" for port in ports)
        # JSON is YAML, too.
        path = folder / "tyr.yaml"
        path.write_text(
            json.dumps(
                configuration(folder, ports, self.provider.url, clients, keep_alive)
                | overrides(self.provider.url)
            )
        )
        self.log = folder / "tyr.log"
        self.tyr = Process(
            "tyr", [binary("TYR_BIN", "tyr"), "serve", "--conf", path], self.log
        )
        try:
            self.tyr.await_ready(f"{self.admin}/readyz")
        except BaseException:
            self.end()
            raise

    def end(self) -> None:
        # What the tests look at is in the store by now: no drain is waited for.
        self.tyr.child.kill()
        self.tyr.child.wait()
        self.provider.end()
        self.folder.cleanup()

    def records(self, client: str, provider: str, count: int) -> list[dict[str, Any]]:
        """The usage records of a client at a provider, oldest first, once there are so many."""
        url = f"{self.admin}/api/usage?limit=1000&key={client}"
        request = urllib.request.Request(
            url, headers={"authorization": f"Bearer {ADMIN}"}
        )

        def enough() -> list[dict[str, Any]]:
            with urllib.request.urlopen(request, timeout=10) as answer:
                records = json.load(answer)["data"][::-1]
            records = [one for one in records if one["provider"] == provider]
            return records if len(records) >= count else []

        found: list[dict[str, Any]] = eventually(f"{count} records of {client}", enough)
        return found
