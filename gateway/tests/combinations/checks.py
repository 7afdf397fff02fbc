"""The promises that every row must keep. Each check yields the violations that it finds in a trial."""

import json
from collections import Counter

from clients import private_address
from rows import BUDGET, CALLS_IN_BUDGET


def payer(trial, person):
    return person if trial.row.budget_of == "user" else "the owner of the keys"


def served(trial):
    sent = Counter()
    for call in trial.calls:
        sent[payer(trial, call.person)] += 1
        may_be_refused = (
            trial.row.budget_of and sent[payer(trial, call.person)] > CALLS_IN_BUDGET
        )
        is_complete = call.status == 200 and call.text.endswith(" today")
        if not (is_complete or may_be_refused or call.has_left):
            yield f"{call.request_id} got {call.status}: {call.raw[-400:]}"


def booked_once(trial):
    if trial.booked != trial.billed:
        yield f"the provider billed {trial.billed}, and Tyr booked {trial.booked}"
    # This provider always reports usage, so neither a checkpoint nor a fault may leave an estimate.
    for record in trial.records:
        if record["cost_nano_usd"] and record["basis"] != "reported":
            yield f"{record['request_id']} has the basis {record['basis']}"
        exported = trial.exported.get(record["request_id"])
        if record["cost_nano_usd"] and exported != [record["cost_nano_usd"]]:
            yield f"the export has the costs {exported} for {record['request_id']}"


def limits_hold(trial):
    spent = Counter()
    for bill in trial.provider.bills:
        spent[payer(trial, bill.person)] += bill.nano_usd
    for name, nano_usd in spent.items():
        if trial.row.budget_of and nano_usd > BUDGET["limit_usd"] * 10**9:
            yield f"{name} spent ${nano_usd / 10**9} of ${BUDGET['limit_usd']}"


def no_forbidden_provider(trial):
    if trial.row.name in trial.forbidden.received:
        yield "a forbidden, paused or reserved provider got a prompt"


def masked(trial):
    outputs = {"the log": trial.logs, "a usage record": json.dumps(trial.records)}
    if trial.row.feature in ("guardrail", "restore"):
        outputs["a request to the provider"] = trial.provider.received
        outputs["a call of a tool"] = trial.provider.tool_calls
        outputs["a response"] = "".join(call.raw + call.text for call in trial.calls)
        outputs["the content log"] = trial.content
    if trial.row.feature == "restore" and trial.row.has_feature:
        del outputs["a response"], outputs["a call of a tool"]
        if "[EMAIL_" in trial.provider.tool_calls:
            yield "a trusted tool got a placeholder"
    for name, text in outputs.items():
        if private_address(trial.row.name) in text:
            yield f"{name} has the address"


def own_response(trial):
    for call in trial.served:
        if not call.text.startswith(call.expected_text):
            yield f"{call.person} asked about {call.question} and got: {call.text}"


def request_id(trial):
    for call in trial.served:
        places = {
            "the response": call.returned_id == call.request_id,
            "the usage record": trial.is_recorded(call),
            "the log": call.request_id in trial.logs,
        }
        yield from (
            f"{place} lacks {call.request_id}"
            for place, has_id in places.items()
            if not has_id
        )
    sent = {call.request_id for call in trial.calls}
    for bill in trial.provider.bills:
        if bill.request_id not in sent:
            yield f"the provider got the id {bill.request_id}"


def timeline(trial):
    for record in trial.records:
        steps = (record.get("details") or {}).get("timeline")
        if steps and sum(step["ms"] for step in steps) != record["duration_ms"]:
            yield f"{steps} do not add up to {record['duration_ms']} ms"
    if trial.served and '"provider_ms"' not in trial.logs:
        yield "the log has no time of a provider"


def session(trial):
    # The playground sends no headers of a client.
    if trial.row.request_type != "playground":
        for record in trial.records:
            if record.get("session") != trial.row.name:
                yield f"{record['request_id']} has the session {record.get('session')}"


def feature_applied(trial):
    # A row that serves nothing fails the first check.
    if (
        trial.row.has_feature
        and trial.served
        and not trial.row.settings.is_applied(trial)
    ):
        yield f"it has no effect; the statuses are {[call.status for call in trial.calls]}"


CHECKS = [
    served,
    booked_once,
    limits_hold,
    no_forbidden_provider,
    masked,
    own_response,
    request_id,
    timeline,
    session,
    feature_applied,
]


def violations(trial):
    """Returns the violations by the name of their check."""
    return {check.__name__: found for check in CHECKS if (found := list(check(trial)))}
