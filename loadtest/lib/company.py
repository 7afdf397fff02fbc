"""A company's installation of Tyr, with names and relations that are drawn at random."""

import contextlib
import json
import random
import sqlite3
import string
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import fleet
import harness
import token_issuer

Entity = dict[str, Any]

# The usual size. Keys are applied, except `keys made one by one`, which fill the audit log.
USUAL = {
    "keys": 1_000,
    "keys made one by one": 200,
    "people": 1_000,
    "teams": 100,
    "customers": 20,
    "providers": 5,
    "models": 50,
    "rules": 30,
    "prompts": 20,
    "sites": 20,
    "pauses": 5,
    "requests": 500,
    "usage records": 20_000,
}
LIMITS = {
    "rate_limits": [{"requests": 100_000, "every": "1m"}],
    "budgets": [{"limit_usd": "1000", "every": "1M"}],
}
ISSUER = "corp"
# The one person who really signs in, and of whom the others are copies.
FIRST_PERSON = "first.person"


class Issuer(ThreadingHTTPServer):
    """An OpenID provider that takes the code of a sign-in as its nonce. It also accepts webhooks."""

    def __init__(self, group: str) -> None:
        super().__init__(("127.0.0.1", harness.free_port()), IssuerHandler)
        self.group, self.url = group, harness.origin(self.server_port)
        threading.Thread(target=self.serve_forever, daemon=True).start()


class IssuerHandler(BaseHTTPRequestHandler):
    server: Issuer

    def do_GET(self) -> None:
        url = self.server.url
        if self.path == "/keys":
            return self.respond(token_issuer.key_set())
        self.respond(
            {
                "issuer": url,
                "authorization_endpoint": f"{url}/authorize",
                "token_endpoint": f"{url}/token",
                "jwks_uri": f"{url}/keys",
            }
        )

    def do_POST(self) -> None:
        form = self.rfile.read(int(self.headers.get("content-length", 0))).decode()
        if self.path != "/token":
            return self.respond({})
        claims = {
            "iss": self.server.url,
            "aud": "tyr",
            "exp": 4_102_444_800,
            "nonce": dict(it.split("=", 1) for it in form.split("&"))["code"],
            "sub": f"id-of-{FIRST_PERSON}",
            "email": f"{FIRST_PERSON}@example.com",
            "groups": [self.server.group],
        }
        self.respond({"id_token": token_issuer.sign(claims)})

    def respond(self, body: object) -> None:
        self.send_response(200)
        self.send_header("content-type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    def log_message(self, format: str, *args: object) -> None:
        pass


class Company:
    def __init__(self, folder: Path, scale: float, seed: int, upstream: int) -> None:
        self.folder, self.random = folder, random.Random(seed)
        self.provider_url = f"{harness.origin(upstream)}/v1"
        self.listen, self.admin = harness.free_port(), harness.free_port()
        self.size = {what: max(1, int(count * scale)) for what, count in USUAL.items()}
        self.keys, self.people = self.names("keys"), self.names("people")
        self.teams, self.customers = self.names("teams"), self.names("customers")
        self.providers, self.sites = self.names("providers"), self.names("sites")
        self.models = {it: self.pick(self.providers) for it in self.names("models")}
        self.issuer = Issuer(f"group-{self.teams[0]}")

    def name(self) -> str:
        return "".join(
            self.random.choices(string.ascii_lowercase, k=self.random.randint(9, 20))
        )

    def names(self, what: str) -> list[str]:
        return [self.name() for _ in range(self.size[what])]

    def pick(self, names: list[str]) -> str:
        """The first names are picked most, as a few teams have most of the keys and requests."""
        return names[int(len(names) * self.random.random() ** 3)]

    def write(self, file: str, content: object) -> str:
        """Writes JSON, which is also YAML."""
        (self.folder / file).write_text(json.dumps(content, indent=1))
        return file

    def configuration(self, postgres: str | None = None) -> Entity:
        """With Postgres, the node is a cluster of one."""
        server = {
            "listen": f"127.0.0.1:{self.listen}",
            "admin_listen": f"127.0.0.1:{self.admin}",
            "data_dir": "data-postgres" if postgres else "data",
            "shutdown_delay": "0s",
            "max_thread_delay": "10m",
        }
        issuer = {
            "name": ISSUER,
            "issuer": self.issuer.url,
            "client_id": "tyr",
            "client_secret": "secret",
            "allow_private_addresses": True,
        }
        admin = {
            "public_url": harness.origin(self.admin),
            "tokens": [{"name": "benchmark", "role": "admin", "value": fleet.ADMIN}],
            "oidc": [issuer],
        }
        file: Entity = {
            "version": 1,
            "server": server,
            "admin": admin,
            "store": {"type": "sqlite", "path": "tyr.db"},
            "encryption": {"keys": [{"id": "main", "value": fleet.SECRET}]},
            "providers": [self.provider(it) for it in self.providers],
            "models": [
                {
                    "name": name,
                    "provider": provider,
                    "price": {"input": 1, "output": 4},
                    "max_output_tokens": 4096,
                }
                for name, provider in self.models.items()
            ],
        }
        if postgres:
            file["store"] = {"type": "postgres", "url": postgres}
            file["hub"] = {"listen": f"127.0.0.1:{harness.free_port()}"}
            file["cluster"] = {
                "enabled": True,
                "secret": fleet.SECRET,
                "gossip": {"bind": "127.0.0.1", "port": harness.free_port()},
                "grpc": {"port": harness.free_port()},
            }
        return file

    def provider(self, name: str) -> Entity:
        return {
            "name": name,
            "kind": "openai",
            "base_url": self.provider_url,
            "allow_private_addresses": True,
            "keys": [{"name": "main", "value": "sk-upstream"}],
            "rate_limits": [{"tokens": 1_000_000_000, "every": "1m", "fair": True}],
        }

    def key(self, name: str) -> Entity:
        return {
            "name": name,
            "value": key_value(name),
            "team": self.pick(self.teams),
            "access_profile": "developer",
        }

    def entities(self) -> Entity:
        """Returns the file for `tyr apply`."""
        providers = [{"name": it} for it in self.providers[:5]]
        teams = [
            {
                "name": it,
                "customer": self.pick(self.customers),
                "members": {"groups": [f"group-{it}"], "access_profile": "developer"},
                "tags": {"cost_centre": self.pick(self.customers)},
                **LIMITS,
            }
            for it in self.teams
        ]
        rules = [
            {
                "name": it,
                "scope": "team",
                "subject": self.pick(self.teams),
                "when": "budget_used > 80.0",
                "targets": [{"model": self.model()}],
            }
            for it in self.names("rules")
        ]
        keys = [self.key(it) for it in self.keys]
        keys[0]["log_content"] = True
        return {
            "version": 1,
            "access_profiles": [
                {"name": "developer", "providers": providers, **LIMITS}
            ],
            "customers": [{"name": it, **LIMITS} for it in self.customers],
            "teams": teams,
            "routing_rules": rules,
            "prompts": [prompt(it) for it in self.names("prompts")],
            "virtual_keys": keys,
        }

    def model(self) -> str:
        """Returns a model that all keys may use."""
        return self.pick(
            [
                it
                for it, provider in self.models.items()
                if provider in self.providers[:5]
            ]
        )

    def site(self, name: str) -> Entity:
        return {
            "name": name,
            "teams": [self.pick(self.teams)],
            "providers": self.providers[:1],
            "offline_for": "7d",
            "offline_allowance_usd": "1",
        }

    def bifrost(self) -> Entity:
        """Returns the same keys and teams as a configuration of Bifrost."""
        grant = {
            "provider": "openai",
            "allowed_models": [self.model()],
            "key_ids": ["*"],
        }
        budget = {"max_limit": 10, "reset_duration": "1M"}
        rate = {"request_max_limit": 100, "request_reset_duration": "1m"}
        governance = {
            "teams": [{"id": it, "name": it} for it in self.teams],
            "virtual_keys": [
                {
                    "id": it,
                    "name": it,
                    "value": key_value(it),
                    "team_id": self.pick(self.teams),
                    "provider_configs": [grant],
                }
                for it in self.keys
            ],
            "budgets": [{"id": it, "virtual_key_id": it, **budget} for it in self.keys],
            "rate_limits": [{"id": it, **rate} for it in self.keys],
            "model_configs": [
                {
                    "id": it,
                    "scope": "virtual_key",
                    "scope_id": it,
                    "model_name": "*",
                    "rate_limit_id": it,
                }
                for it in self.keys
            ],
        }
        keys = [{"name": "main", "value": "env.KEY", "models": ["*"], "weight": 1}]
        return {"providers": {"openai": {"keys": keys}}, "governance": governance}

    def litellm(self) -> Entity:
        """Returns the same models as a configuration of LiteLLM."""
        price = {"input_cost_per_token": 1e-6, "output_cost_per_token": 4e-6}
        return {
            "model_list": [
                {
                    "model_name": name,
                    "litellm_params": {
                        "model": f"openai/{name}",
                        "api_base": f"{self.provider_url}/{provider}",
                        "api_key": "os.environ/KEY",
                        **price,
                    },
                }
                for name, provider in self.models.items()
            ]
        }

    def multiply(self) -> None:
        """Copies the first person and the first usage record in the database of the stopped node."""
        with contextlib.closing(sqlite3.connect(self.folder / "tyr.db")) as database:
            database.executescript(
                "PRAGMA synchronous = off; PRAGMA cache_size = -300000"
            )
            owners = (
                self.copy_person(database)
                + database.execute(
                    "SELECT name, body ->> 'team' FROM entity WHERE kind = 'virtual_key' AND body ->> 'team' NOT NULL"
                ).fetchall()
            )
            self.random.shuffle(owners)
            self.copy_record(database, dict(owners))
            database.commit()

    def copy_person(self, database: sqlite3.Connection) -> list[tuple[str, str]]:
        """Returns the keys of the copies, with their teams."""
        select = "SELECT kind, name, revision, body, changed_at_ms FROM entity WHERE name LIKE ?"
        rows, keys = database.execute(select, [f"%{FIRST_PERSON}%"]).fetchall(), []
        for person in self.people:
            team = self.pick(self.teams)
            for kind, name, revision, body, changed_at in rows:
                name = name.replace(FIRST_PERSON, person)
                body = body.replace(FIRST_PERSON, person).replace(self.teams[0], team)
                if kind == "virtual_key":
                    body = json.dumps(
                        json.loads(body) | {"sha256": self.random.randbytes(32).hex()}
                    )
                    keys.append((name, team))
                database.execute(
                    "INSERT INTO entity (kind, name, revision, body, changed_at_ms) VALUES (?, ?, ?, ?, ?)",
                    [kind, name, revision, body, changed_at],
                )
        return keys

    def copy_record(self, database: sqlite3.Connection, teams: dict[str, str]) -> None:
        """Spreads the copies over 30 days. They charge no limit."""
        cursor = database.execute("SELECT * FROM usage_record LIMIT 1")
        first = dict(
            zip((it[0] for it in cursor.description), cursor.fetchone(), strict=True)
        )
        keys, models = list(teams), list(self.models)
        ages = sorted(
            self.random.randrange(30 * 86_400_000)
            for _ in range(self.size["usage records"])
        )

        def copy(age: int) -> list[object]:
            at, key, model = (
                first["started_at_ms"] - age,
                self.pick(keys),
                self.pick(models),
            )
            own = {
                "request_id": f"{at >> 16:08x}-{at & 0xFFFF:04x}-7000-8000-{self.random.randbytes(6).hex()}",
                "started_at_ms": at,
                "virtual_key": key,
                "team": teams[key],
                "model_requested": model,
                "model_served": model,
                "provider": self.models[model],
                "duration_ms": int(self.random.lognormvariate(7, 1)),
                "charges": "[]",
            }
            return list((first | own).values())

        insert = f"INSERT INTO usage_record ({', '.join(first)}) VALUES ({', '.join('?' * len(first))})"
        database.executemany(insert, map(copy, reversed(ages)))

    def examples(self) -> dict[str, Callable[[str], Entity]]:
        """By the path of each kind of entity: a function that makes one from a name."""
        until, url = "2099-01-01T00:00:00Z", self.issuer.url
        local = {"allow_private_addresses": True}
        fields: dict[str, Entity] = {
            "access-profiles": LIMITS,
            "admin-tokens": {"role": "viewer"},
            "alerts": {"webhook": f"{url}/alerts", **local},
            "customers": LIMITS,
            "guardrails": {"type": "builtin", "detect": ["secret"], "action": "mask"},
            "mcp-approvals": {
                "virtual_key": self.keys[0],
                "tool": "files/delete",
                "arguments": {},
                "until": until,
            },
            "mcp-servers": {"url": f"{url}/mcp", **local},
            "mcp-tool-groups": {"tools": ["files/read_*"]},
            "models": {"provider": self.providers[0], "price": "free"},
            "roles": {"permissions": [{"resource": "usage", "operations": ["read"]}]},
            "routing-rules": {"when": "false", "targets": [{"model": self.model()}]},
            "teams": LIMITS,
            "token-issuers": {
                "issuer": url,
                "audience": "tyr",
                "jwks": f"{url}/keys",
                **local,
            },
        }

        def named(fields: Entity) -> Callable[[str], Entity]:
            return lambda name: {"name": name, **fields}

        return {kind: named(it) for kind, it in fields.items()} | {
            "end-users": named({"name": "all", "trusted_from": ["127.0.0.0/8"]}),
            "global-limits": named({"name": "all", **LIMITS}),
            "limit-overrides": lambda _: {"limit": self.budget(), "limit_usd": "2000"},
            "model-limits": named({"name": self.model(), **LIMITS}),
            "prompt-deployments": lambda name: {
                "prompt": "greeting",
                "label": name,
                "versions": [{"version": 1}],
            },
            "prompts": prompt,
            "provider-pauses": named(
                {"name": self.providers[0], "until": until, "reason": "test"}
            ),
            "providers": self.provider,
            "sites": self.site,
            "virtual-keys": self.key,
        }

    def budget(self) -> str:
        return f"team/{self.teams[0]}/usd/1M/calendar"


def key_value(name: str) -> str:
    return f"sk-tyr-company-0000-{name}"


def prompt(name: str) -> Entity:
    return {
        "name": name,
        "version": 1,
        "messages": [{"role": "system", "content": "Answer briefly."}],
    }
