#!/usr/bin/env python3
"""An example of an external guardrail: Presidio behind LiteLLM's generic guardrail API.

It needs the package presidio-analyzer and the spaCy model en_core_web_sm. It has no
authentication and listens on loopback, so run one beside each node.

The guardrail's `parameters` may set `entities` and `score_threshold`. The definitions
of tools stay as they are, because a model cannot use a tool whose manual is masked.
"""

import argparse
import json
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import tldextract
from presidio_analyzer import AnalyzerEngine
from presidio_analyzer.nlp_engine import SpacyNlpEngine

# Names are left out, because source code has many words that look like them.
ENTITIES = ["CREDIT_CARD", "EMAIL_ADDRESS", "IBAN_CODE", "PHONE_NUMBER", "US_SSN"]
MAX_BODY = 32 * 1024 * 1024
# Tyr sends a long text in parts, which have at least this many characters.
MIN_PART = 500

# Presidio checks e-mail addresses with this, which would download a list of domains.
tldextract.extract = tldextract.TLDExtract(suffix_list_urls=(), cache_dir=None)
analyzer = AnalyzerEngine(
    nlp_engine=SpacyNlpEngine([{"lang_code": "en", "model_name": "en_core_web_sm"}])
)


def mask(text: str, parameters: dict[str, Any]) -> str:
    findings = analyzer.analyze(
        text,
        language="en",
        entities=parameters.get("entities", ENTITIES),
        score_threshold=parameters.get("score_threshold", 0.4),
    )
    pieces, end = [], 0
    for finding in sorted(findings, key=lambda it: (it.start, -it.end)):
        # Findings that overlap share one placeholder.
        if finding.start >= end:
            pieces += [text[end : finding.start], f"<{finding.entity_type}>"]
        end = max(end, finding.end)
    return "".join(pieces) + text[end:]


def strings(value: Any) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict | list):
        for item in value.values() if isinstance(value, dict) else value:
            yield from strings(item)


def is_definition(text: str, definitions: set[str]) -> bool:
    may_be_part = len(text) >= MIN_PART
    return text in definitions or (
        may_be_part and any(text in whole for whole in definitions)
    )


def check(request: dict[str, Any]) -> dict[str, Any]:
    parameters = request.get("additional_provider_specific_params") or {}
    definitions = set(strings(request.get("tools")))
    texts = [
        text if not text or is_definition(text, definitions) else mask(text, parameters)
        for text in request["texts"]
    ]
    if texts == request["texts"]:
        return {"action": "NONE"}
    return {"action": "GUARDRAIL_INTERVENED", "texts": texts}


class Handler(BaseHTTPRequestHandler):
    timeout = 60

    def do_GET(self) -> None:
        self.reply({"status": "ready"})

    def do_POST(self) -> None:
        if self.path != "/beta/litellm_basic_guardrail_api":
            return self.send_error(404)
        try:
            length = int(self.headers["content-length"])
            if not 0 <= length <= MAX_BODY:
                return self.send_error(413)
            self.reply(check(json.loads(self.rfile.read(length))))
        except (AttributeError, KeyError, TypeError, ValueError) as error:
            self.send_error(400, explain=str(error))

    def reply(self, value: dict[str, Any]) -> None:
        body = json.dumps(value).encode()
        self.send_response(200)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


if __name__ == "__main__":
    options = argparse.ArgumentParser(description=__doc__)
    options.add_argument("--port", type=int, default=5002)
    ThreadingHTTPServer(
        ("127.0.0.1", options.parse_args().port), Handler
    ).serve_forever()
