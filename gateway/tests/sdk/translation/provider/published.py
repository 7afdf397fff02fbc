"""The errors that users of real vendors have published, from refusals.json.

A rule refuses a request to its model that has all its `fields`, with any value, and lacks `unless`.
"""

import json
from pathlib import Path

from provider.refusal import demand
from provider.story import Json

RULES: list[Json] = json.loads(Path(__file__).with_name("refusals.json").read_text())


def check(vendor: str, body: Json) -> None:
    for rule in RULES:
        applies = (rule["vendor"], rule["model"]) == (vendor, body.get("model"))
        is_refused = set(rule["fields"]) <= set(body) and rule.get("unless") not in body
        demand(not (applies and is_refused), rule["message"])
