"""Sends numbered requests, and finds each in the records of the provider and the store."""

import json
import random
import subprocess
import threading
import time
from http.client import HTTPConnection, HTTPException
from typing import Any

import fleet
from ledger import Request, Usage
from nodes import MODELS, PATH, Cluster

KEYS = {name: f"sk-tyr-chaos-key-{name}" for name in ("red", "green", "blue")}
RATE = 20
# The provider keeps 256 requests, so the backlog of a paused node must stay well below that.
OPEN_PER_NODE = 40
RECORDS = """SELECT substring(tags from '[0-9]+'), virtual_key, input_tokens, output_tokens, cost_nano_usd,
    (SELECT coalesce(sum((c->>'amount')::bigint), 0) FROM json_array_elements(charges::json) c)
    FROM usage_record"""


class Traffic:
    def __init__(self, cluster: Cluster, seed: int) -> None:
        self.cluster, self.draw = cluster, random.Random(seed)
        self.requests = list[Request]()
        self.served = dict[int, tuple[int, Usage]]()
        self.slots = [threading.Semaphore(OPEN_PER_NODE) for _ in cluster.nodes]
        self.read_at = self.due = 0.0

    def step(self) -> None:
        """Starts one request without waiting for its answer."""
        # Catches up after a slow step, but by two seconds at most.
        self.due = max(self.due + 1 / RATE, time.monotonic() - 2)
        time.sleep(max(0, self.due - time.monotonic()))
        if time.monotonic() > self.read_at + 2:
            self.read_provider()
        draw, number = self.draw, len(self.requests)
        node, key = draw.randrange(3), draw.choice([*KEYS])
        body = {
            "model": draw.choice([*MODELS]),
            "stream": draw.random() < 0.5,
            "messages": [{"role": "user", "content": "word" * draw.randint(1, 200)}],
        }
        headers = {
            "authorization": f"Bearer {KEYS[key]}",
            "content-type": "application/json",
            "x-tyr-tags": f"n={number}",
            "x-request-number": str(number),
            "x-mock": f"tokens={draw.randint(1, 30)} ttft={draw.randint(0, 200)} token_ms=15",
        }
        if self.slots[node].acquire(blocking=False):
            self.requests.append(Request(key, node, time.monotonic()))
            args = (self.requests[number], json.dumps(body), headers)
            threading.Thread(target=self.send, args=args, daemon=True).start()

    def send(self, request: Request, body: str, headers: dict[str, str]) -> None:
        address = self.cluster.network.nodes[request.node]
        # Longer than any pause: a cancelled request is charged by estimate.
        connection = HTTPConnection(address, self.cluster.data, timeout=55)
        try:
            connection.request("POST", PATH, body, headers)
            answer = connection.getresponse()
            answer.read()
            request.status = answer.status
        except (OSError, HTTPException):
            request.status = 0
        request.ended = time.monotonic()
        connection.close()
        self.slots[request.node].release()

    def read_provider(self) -> dict[str, Any]:
        stats, self.read_at = self.cluster.stats(), time.monotonic()
        for seen in stats["recent"]:
            if seen["model"] and seen["outcome"] != "in_flight":
                tokens = seen["input_tokens"], seen["output_tokens"]
                prices = zip(tokens, MODELS[seen["model"]], strict=True)
                cost = sum(count * round(1000 * price) for count, price in prices)
                number = int(dict(seen["headers"])["x-request-number"])
                self.served[seen["seq"]] = number, Usage(*tokens, cost, cost)
        return stats

    def is_idle(self) -> bool:
        idle = self.read_provider()["in_flight"] == 0
        return idle and all(request.ended for request in self.requests)

    def collect(self) -> None:
        """Fills in what was billed and stored for each request."""
        if sum(self.read_provider()["by_model"].values()) != len(self.served):
            raise RuntimeError("the provider dropped requests before they were read")
        for request in self.requests:
            request.billed, request.stored = [], []
        for number, usage in self.served.values():
            self.requests[number].billed.append(usage)
        psql = [str(fleet.postgres_bin() / "psql"), self.cluster.postgres_url]
        rows = subprocess.check_output([*psql, "-Atc", RECORDS], text=True, timeout=60)
        for row in rows.splitlines():
            tag, key, *amounts = row.split("|")
            self.requests[int(tag)].stored.append((key, Usage(*map(int, amounts))))
