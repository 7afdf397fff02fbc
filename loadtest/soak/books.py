"""Reads the providers' bills and Tyr's usage records, and adds each to its visit."""

import json
from contextlib import suppress

import aiohttp
import harness
from conservation.ledger import Usage

from soak.configuration import CREDENTIAL, PRICES, Json
from soak.deployment import Deployment
from soak.evidence import Bill, Evidence, Record
from soak.features import ADDRESS

RECORDS = """SELECT json_build_array(tags::json->>'n', virtual_key, basis, input_tokens, output_tokens,
    cost_nano_usd, (SELECT coalesce(sum((c->>'amount')::bigint), 0) FROM json_array_elements(charges::json) c
        WHERE c->>'counter' LIKE 'customer/%'))
    FROM usage_record WHERE virtual_key <> 'expired'"""


def priced(model: str, input_tokens: int, output_tokens: int, part: float = 1) -> Usage:
    price_in, price_out = PRICES[model]
    cost = round(part * (input_tokens * price_in + output_tokens * price_out))
    return Usage(input_tokens, output_tokens, cost, cost)


class Books:
    def __init__(self, deployment: Deployment, evidence: Evidence) -> None:
        self.deployment, self.evidence = deployment, evidence
        # For the port of each provider and each of its requests, whether that has ended.
        self.read: dict[int, dict[int, bool]] = {
            deployment.flaky: {},
            deployment.steady: {},
        }
        self.batches = set[str]()

    async def mock(self, port: int, path: str, method: str = "GET") -> str:
        async with self.deployment.http.request(
            method,
            harness.origin(port) + path,
            headers={"authorization": f"Bearer {CREDENTIAL}", "connection": "close"},
            timeout=aiohttp.ClientTimeout(5),
        ) as response:
            return await response.text()

    async def read_providers(self) -> int:
        """A mock keeps only its last 256 requests. Returns how many were never read.

        A request that hangs never ends if Tyr closes its connection while packets are dropped.
        """
        missing = 0
        for port, read in self.read.items():
            # A fault of the provider cuts this connection too.
            with suppress(aiohttp.ClientError, TimeoutError):
                stats = json.loads(await self.mock(port, "/mock/stats"))
                for seen in stats["recent"]:
                    if not read.get(seen["seq"]):
                        read[seen["seq"]] = seen["outcome"] != "in_flight"
                        if read[seen["seq"]]:
                            await self.add_bill(port, seen)
                missing += stats["requests"] - len(read)
        return missing

    async def add_bill(self, port: int, seen: Json) -> None:
        if not seen["model"]:
            return
        number = int(dict(seen["headers"])["x-request-number"])
        visit = self.evidence.visits[number]
        usage = priced(seen["model"], seen["input_tokens"], seen["output_tokens"])
        # An error response is free, and justifies no estimate.
        if seen["status"] < 400:
            is_flaky = port == self.deployment.flaky
            visit.bills.append(Bill(usage, seen["outcome"] == "finished", is_flaky))
        if visit.feature in ("masking", "restoring"):
            body = await self.mock(port, f"/mock/requests/{seen['seq']}/body")
            if ADDRESS in body or "[EMAIL_" not in body:
                self.evidence.problems.append(f"visit {number} was not masked: {body}")

    async def complete_batches(self) -> None:
        port = self.deployment.steady
        await self.mock(port, "/mock/batches", "POST")
        for batch in json.loads(await self.mock(port, "/v1/batches"))["data"]:
            if "usage" in batch and batch["id"] not in self.batches:
                self.batches.add(batch["id"])
                tokens = batch["usage"]["input_tokens"], batch["usage"]["output_tokens"]
                visit = self.evidence.visits[int(batch["metadata"]["visit"])]
                visit.bills.append(Bill(priced("large", *tokens, part=0.5)))

    async def read_records(self) -> int:
        """Returns the number of records that have a charge and belong to no visit."""
        rows = await self.deployment.sql(RECORDS)
        for visit in self.evidence.visits:
            visit.records = []
        strays = 0
        for number, key, basis, *amounts in map(json.loads, rows.splitlines()):
            if number is None:
                strays += any(amounts)
            else:
                record = Record(key, Usage(*amounts), basis == "partial_estimate")
                self.evidence.visits[int(number)].records.append(record)
        return strays
