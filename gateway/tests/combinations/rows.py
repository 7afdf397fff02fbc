"""The dimensions, and the rows that combine them. A new feature is one more entry of FEATURES."""

import itertools
from collections.abc import Callable
from dataclasses import dataclass, field

from clients import REQUEST_TYPES, key_value, private_address
from provider import PAUSED, PRICE, RESERVED

# A call costs a little over $1, so this budget pays for four.
BUDGET = {"limit_usd": 4.25, "every": "never", "enforcement": "strict"}
CALLS_IN_BUDGET = 4
CEILING = 64_000
# Twice what the provider bills.
LIST_PRICE = {unit: 2 * rate for unit, rate in PRICE.items()}


@dataclass(frozen=True)
class Feature:
    # Reads from a trial whether the feature has taken effect.
    is_applied: Callable
    # Fields of the row's virtual key, model and provider.
    key: dict = field(default_factory=dict)
    model: dict = field(default_factory=dict)
    provider: dict = field(default_factory=dict)
    # If true, the key gets its fields through an access profile.
    in_profile: bool = False
    # If true, the key comes from `tyr apply` instead of the file.
    in_store: bool = False
    # A choice of the alias that the key may use, and that comes before the row's own model.
    first_choice: str | None = None
    # Who has BUDGET: "key", each "user", or the "person" whose keys come from `tyr login`.
    budget_of: str | None = None
    # The request types that it leaves out, according to the manual. They must work as without it.
    skips: tuple = ()


def refuses_the_last_call(trial):
    return trial.calls[-1].status in (402, 429)


def keeps_the_ceiling(trial):
    return CEILING in trial.provider.bills[0].body.values()


def skips_the_first_choice(trial):
    return trial.row.name not in trial.forbidden.received


FEATURES = {
    "cache": Feature(
        lambda trial: len(trial.provider.bills) < len(trial.calls),
        key={"cache": {"ttl": "1h"}},
        skips=("batch", "tool loop"),
    ),
    "guardrail": Feature(
        lambda trial: all("[EMAIL_" in call.text for call in trial.served),
        key={"guardrails": ["mail"]},
    ),
    "restore": Feature(
        lambda trial: all(
            private_address(trial.row.name) in call.text for call in trial.served
        ),
        key={"guardrails": ["restored-mail"]},
        skips=("batch",),
    ),
    "exempt provider": Feature(
        lambda trial: private_address(trial.row.name) in trial.provider.received,
        key={"guardrails": ["mail-elsewhere"]},
    ),
    "content log": Feature(
        lambda trial: all(call.expected_text in trial.content for call in trial.served),
        key={"log_content": True},
        skips=("batch",),
    ),
    "access profile": Feature(
        refuses_the_last_call,
        key={"budgets": [BUDGET]},
        in_profile=True,
        budget_of="key",
    ),
    "applied key": Feature(
        refuses_the_last_call,
        key={"budgets": [BUDGET]},
        in_store=True,
        budget_of="key",
    ),
    "parameters": Feature(
        lambda trial: all(
            bill.body.get("temperature") == 0.25 for bill in trial.provider.bills
        ),
        model={
            "parameters": {
                "overrides": {"temperature": 0.75},
                "ceilings": {"temperature": 0.25},
            }
        },
    ),
    "end user": Feature(
        lambda trial: all(record.get("user") for record in trial.records),
        budget_of="user",
        skips=("playground",),
    ),
    "strict limit": Feature(
        refuses_the_last_call, key={"budgets": [BUDGET]}, budget_of="key"
    ),
    # A call is larger than a node's own part of this budget, so each needs a claim in a cluster.
    "eventual limit": Feature(
        refuses_the_last_call,
        key={"budgets": [BUDGET | {"enforcement": "eventual"}]},
        budget_of="key",
    ),
    # Calls that run alone keep a ceiling that the limit could not reserve twice.
    "output ceiling": Feature(
        keeps_the_ceiling,
        key={"rate_limits": [{"tokens": 100_000, "every": "1d"}]},
        model={
            "max_output_tokens": CEILING,
            "parameters": {"overrides": {"max_tokens": CEILING}},
        },
    ),
    "limit by model": Feature(
        refuses_the_last_call,
        key={"budgets": [BUDGET | {"models": ["model"]}]},
        budget_of="key",
    ),
    "workload token": Feature(
        lambda trial: (
            refuses_the_last_call(trial)
            and key_value(trial.row.name) not in trial.logs + trial.provider.received
        ),
        key={"budgets": [BUDGET]},
        budget_of="key",
    ),
    "price multiplier": Feature(
        refuses_the_last_call,
        key={"budgets": [BUDGET]},
        model={"price": {**LIST_PRICE, "tiers": {"batch": LIST_PRICE}}},
        provider={"price_multiplier": 0.5},
        budget_of="key",
    ),
    "fair limit": Feature(
        lambda trial: trial.tenants == ["factory"],
        model={"rate_limits": [{"requests": 1000, "every": "1d", "fair": True}]},
    ),
    "token count": Feature(
        lambda trial: trial.counted_output > 0,
        model={"rate_limits": [{"tokens": 10**9, "every": "1d", "count": "output"}]},
    ),
    "person": Feature(
        lambda trial: refuses_the_last_call(trial) and trial.is_counted_for_person,
        key={"budgets": [BUDGET]},
        in_profile=True,
        budget_of="person",
    ),
    "pause": Feature(skips_the_first_choice, first_choice=f"{PAUSED}/model"),
    "reserved model": Feature(
        skips_the_first_choice, first_choice=f"{RESERVED}/frontier-1"
    ),
}
DEPLOYMENTS = ["one node", "cluster", "edge site"]
FAULTS = ["refused credential", "dead endpoint", "disconnect", "reload"]
DIMENSIONS = [DEPLOYMENTS, list(REQUEST_TYPES), list(FEATURES), FAULTS]


@dataclass(frozen=True)
class Row:
    deployment: str
    request_type: str
    feature: str
    fault: str

    @property
    def values(self):
        return (self.deployment, self.request_type, self.feature, self.fault)

    @property
    def name(self):
        """Also the name of its key, provider and alias, so that rows share nodes but no state."""
        return "-".join(value.replace(" ", "_").lower() for value in self.values)

    @property
    def settings(self):
        return FEATURES[self.feature]

    @property
    def has_feature(self):
        return self.request_type not in self.settings.skips

    @property
    def budget_of(self):
        return self.settings.budget_of if self.has_feature else None


def generate(rotation=0):
    """Combines the first three dimensions in every way, and lets the faults take turns.

    Each pair of values thus occurs in several rows, and an expected failure hides no other pair. The
    rotations from 0 to 3 together are all combinations.
    """
    for entries in itertools.product(*map(enumerate, DIMENSIONS[:-1])):
        positions, values = zip(*entries)
        yield Row(*values, FAULTS[(sum(positions) + rotation) % len(FAULTS)])
