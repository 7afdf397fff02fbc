"""The known vendors and their differences, from the data file that Tyr embeds."""

from collections.abc import Iterator

import yaml
from page import ROOT, Json, code, table

SOURCE = "gateway/protocol/src/vendor/vendors.yaml"

RESPONSES_API = {"preferred": "preferred", "passed": "passed on", "missing": "missing"}

# The settings whose effect a client can notice. The others only adapt the form of a request.
FEATURES = {
    "takes_sampling": "`temperature` and `top_p`",
    "takes_penalties": "penalties",
    "takes_stop": "native stop sequences",
    "takes_user": "`user`",
    "takes_service_tier": "`service_tier`",
    "takes_schemas": "enforced response schemas",
    "takes_cache_marks": "the client's cache breakpoints",
    "takes_ref_siblings": "schema keywords beside `$ref`",
    "takes_lookaround": "lookaround in schema patterns",
    "takes_forced_tools": "forced tool calls",
    "streams_tools": "streaming with tools",
}
EFFECTS = {
    ("seed_field", "missing"): "no `seed`",
    ("max_tokens_field", "max_tokens"): "the output bound is always `max_tokens`",
    ("effort", "any"): "takes a reasoning effort",
    ("effort", "openai"): "takes a reasoning effort",
    ("effort", "gemini"): "takes a reasoning effort",
    ("effort", "thinking_switch"): "takes a reasoning effort",
    ("effort", "low_to_high"): "takes a reasoning effort from `low` to `high`",
    ("effort", "always_on"): "always reasons; no forced tool calls",
    ("earlier_reasoning", "accepted"): "takes earlier reasoning",
    ("earlier_reasoning", "required"): "takes earlier reasoning",
    ("implied_tier", "priority"): "a request for `priority` is charged as such",
}


def differences(rule: Json, scope: list[str]) -> Iterator[list[str]]:
    """Yields a row for a vendor or a rule, and for the rules within it."""
    if names := rule.get("models") or rule.get("upstream_names"):
        scope = [*scope, f"models with {code(*(it.lstrip('^*') for it in names))}"]
    if version := rule.get("below_version"):
        scope = [*scope, f"before version {version[0]}.{version[1]}"]
    effects = []
    for name, value in rule.get("set", {}).items():
        if name in FEATURES:
            effects.append(f"{'takes' if value else 'no'} {FEATURES[name]}")
        elif effect := EFFECTS.get((name, str(value))):
            effects.append(effect)
    if effects:
        yield [", ".join(scope), "; ".join(effects)]
    for inner in rule.get("rules", []):
        yield from differences(inner, scope)


def vendor_row(vendor: Json) -> list[str]:
    kind = vendor.get("protocol", "openai")
    responses = RESPONSES_API[vendor.get("responses_api", "passed")]
    return [
        code(vendor["name"]),
        code(kind),
        code(vendor.get("base_url")),
        code(vendor.get("key_variable")),
        responses if kind == "openai" else "",
        code(vendor.get("like")),
    ]


def quota_row(quota: Json) -> list[str]:
    prompt = "input" if quota.get("counts_cache_reads") else "input without cache reads"
    rule = quota.get("max_tokens", "ignored")
    if rule == "larger":
        formula = f"the larger of {prompt} and `max_tokens`"
    elif rule == "added":
        formula = f"{prompt} plus `max_tokens`"
    elif factor := quota.get("output_factor"):
        factors = (
            f"{it['factor']} for {code(*it['models'])}"
            for it in quota.get("factors", [])
        )
        formula = (
            f"{prompt} plus output times {'; '.join([*factors, f'otherwise {factor}'])}"
        )
    else:
        formula = prompt
    if rule == "reserved":
        formula += ". While it runs, at least all input plus `max_tokens`"
    return [
        code(quota.get("vendor")) or "any",
        code(quota.get("protocol")) or "any",
        f"{formula} ([source]({quota['source']}))",
        quota.get("unconfirmed", ""),
    ]


def page() -> Iterator[str]:
    catalog = yaml.safe_load((ROOT / SOURCE).read_text())
    vendors = sorted(catalog["vendors"], key=lambda it: it["name"])
    yield "# Vendor reference"
    yield (
        "A [provider](../providers.md) with one of these names needs no `kind`, and no `base_url` if the table has one.\n"
        "Each name is also a valid `profile`. `tyr init` looks for the key variables.\n"
        "[Translation](translation.md#the-responses-api) explains the column Responses API."
    )
    columns = ["name", "kind", "base URL", "key variable", "Responses API"]
    yield table([*columns, "behaves like"], map(vendor_row, vendors))
    stopping = (it for it in vendors if it.get("stops_on_disconnect"))
    yield "## Disconnects"
    yield (
        "These vendors stop their bill when a stream is closed, according to [OpenRouter](https://openrouter.ai/docs/api/reference/streaming),\n"
        "so Tyr can [cancel](../accounting.md#disconnects) their streams: "
        f"{code(*(it['name'] for it in stopping if not it.get('is_synonym')))}."
    )
    yield "## Profiles by name"
    yield "Without `profile`, the first of these words in a provider's name selects one, as in `mistral-proxy`."
    strong = (
        it["profile"] for it in catalog["name_words"] if it["precedence"] != "address"
    )
    precedence = {
        "name": "the word",
        "address": "the address",
        "protocol": f"the address if it has one of the profiles {code(*strong)}, else the word",
    }
    yield table(
        ["words", "unless the name has", "profile", "wins at another vendor's address"],
        (
            [
                code(*it["words"]),
                code(*it.get("unless", [])),
                code(it["profile"]),
                precedence[it["precedence"]],
            ]
            for it in catalog["name_words"]
        ),
    )
    yield "## Differences in translated requests"
    yield (
        "By default, a server with OpenAI's protocol gets sampling parameters, stop sequences and schemas. It gets no reasoning\n"
        "effort, earlier reasoning, service tier or cache breakpoints, because many servers refuse them. These rows change that,\n"
        f"and a later row overrides an earlier one. [vendors.yaml](../../{SOURCE}) has all settings."
    )
    rows = [
        *differences({"rules": catalog["rules"]}, ["any provider"]),
        *(row for it in vendors for row in differences(it, [code(it["name"])])),
        *differences({"rules": catalog["converse_rules"]}, ["`bedrock`"]),
    ]
    yield table(["applies to", "difference"], rows)
    yield "## Token quotas"
    yield (
        "A limit with [`count: provider`](../governance.md#a-providers-quota) counts by these formulas. The vendor is the provider's\n"
        "`profile`, or else follows from its address or whole name. No formula was compared with a live API."
    )
    yield table(
        ["vendor", "kind", "a request counts", "unconfirmed"],
        map(quota_row, catalog["quotas"]),
    )
    yield "## Prices that price lists omit"
    fields = ["search_usd_per_1000", "regional_percent", "priority_percent"]
    yield table(
        ["vendor", "1,000 web searches, $", "regional hosts, %", "`priority`, %"],
        (
            [code(name), *(str(gaps.get(field, "")) for field in fields)]
            for name, gaps in catalog["price_gaps"].items()
        ),
    )
