"""The k6 scenarios, run by real k6 against real nodes: they pass when they should, and fail when they should."""

import json
import re
import subprocess
import sys
import tempfile
import urllib.request
from contextlib import ExitStack
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).parents[1]))
import fleet
import harness

THRESHOLD_FAILED, ABORTED = 99, 108


@pytest.fixture(scope="module")
def new_processes():
    with ExitStack() as stack:
        yield lambda: stack.enter_context(
            harness.Processes(stack.enter_context(tempfile.TemporaryDirectory()))
        )


@pytest.fixture(scope="module")
def nodes(new_processes):
    processes = new_processes()
    _, mock = harness.start_mock(
        processes, "dev", "--ttft-ms=100", "--tokens-per-second=200"
    )
    return fleet.start_fleet(processes, "dev", mock, 3)


@pytest.fixture
def single_node(new_processes):
    def start(directives=""):
        processes = new_processes()
        _, mock = harness.start_mock(processes, "dev", "--directives", directives)
        return harness.origin(harness.start_tyr(processes, "dev", mock, limit=20)[1])

    return start


@pytest.fixture
def k6(nodes, tmp_path):
    def run(scenario, status=0, **variables):
        defaults = {
            "BASE_URL": ", ".join(f"http://{it.host}:{it.listen}/v1/" for it in nodes),
            "API_KEY": harness.KEYS["load"],
            "MODEL": "gpt-4o-mini",
            "SECONDS": 2,
            "MAX_OVERHEAD_MS": 10_000,
        }
        command = [
            "k6",
            "run",
            "--quiet",
            "--no-usage-report",
            "--address=",
            harness.HERE / f"k6/{scenario}.js",
        ]
        command += [f"--env={name}={it}" for name, it in (defaults | variables).items()]
        done = subprocess.run(
            command,
            cwd=tmp_path,
            check=False,
            capture_output=True,
            text=True,
            timeout=120,
        )
        assert done.returncode == status, done.stdout + done.stderr
        return done.stdout + done.stderr

    return run


def call(url, token, body=None):
    data = body and json.dumps(body).encode()
    request = urllib.request.Request(url, data, {"authorization": f"Bearer {token}"})
    with urllib.request.urlopen(request, timeout=30) as response:
        return json.load(response)


@pytest.fixture
def new_key(nodes, tmp_path):
    def create(**limits):
        key = {"name": tmp_path.name, "providers": [{"name": "openai"}], **limits}
        return call(
            f"{harness.origin(nodes[0].admin)}/api/virtual-keys", fleet.ADMIN, key
        )["value"]

    return create


def figure(summary, title):
    return float(
        re.search(rf"(?m)^  {re.escape(title)} +\$?([\d.,]+)", summary)[1].replace(
            ",", ""
        )
    )


@pytest.mark.parametrize(
    "scenario", ["smoke", "unary", "streaming", "agent", "ramp", "soak"]
)
def test_a_healthy_cluster_passes(k6, scenario, tmp_path):
    summary = k6(scenario)
    assert "$0.15 per million input tokens, $0.6 for output" in summary
    assert figure(summary, "Output tokens") >= 20 * figure(summary, "Served") > 0
    assert (
        0
        < figure(summary, "Gateway overhead (ms)")
        < figure(summary, "Whole response (ms)")
    )
    if scenario != "unary":
        assert figure(summary, "Time to first token (ms)") >= 100
    report = (tmp_path / f"tyr-report-{scenario}.html").read_text()
    assert report.count("<svg") >= 3
    assert not re.search(f"NaN|undefined|src=|href=|{harness.KEYS['load']}", report)


@pytest.mark.parametrize("model", ["gpt-4o-mini", "claude-haiku-4-5"])
def test_the_cost_is_what_the_gateway_charges_and_stays_below_the_cap(
    k6, single_node, model
):
    url = single_node()
    summary = k6(
        "streaming",
        ABORTED,
        BASE_URL=url,
        MODEL=model,
        STREAMS=1,
        PAUSE_SECONDS=0,
        SECONDS=60,
        MAX_USD=0.002,
    )
    assert "raise MAX_USD" in summary
    limits = call(f"{url}/v1/usage", harness.KEYS["load"])["limits"]
    charged = next(float(it["used"]) for it in limits if it["unit"] == "usd")
    assert figure(summary, "Estimated cost") == pytest.approx(charged, rel=0.01)
    assert 0.0004 < charged <= 0.002


@pytest.mark.parametrize(
    "limits",
    [
        {"rate_limits": [{"requests": 20, "every": "1m"}]},
        {"rate_limits": [{"tokens": 2000, "every": "1h", "enforcement": "strict"}]},
        {"budgets": [{"limit_usd": 0.0008, "every": "1d", "enforcement": "strict"}]},
    ],
)
def test_a_shared_limit_holds(k6, new_key, limits):
    summary = k6("limits", API_KEY=new_key(**limits), REQUESTS=50)
    assert " holds: " in summary
    assert re.search(r"refused: 429 \w+ virtual_key/", summary)


def test_nodes_that_each_grant_the_whole_limit_fail(k6, single_node):
    apart = f"{single_node()},{single_node()}"
    summary = k6(
        "cluster",
        THRESHOLD_FAILED,
        BASE_URL=apart,
        API_KEY=harness.KEYS["limited"],
        RATE=20,
        REQUESTS=60,
    )
    assert "was exceeded: 38 requests were granted, of 18" in summary


def test_a_limit_that_was_not_reached_proves_nothing(k6):
    assert "was not reached" in k6("limits", THRESHOLD_FAILED, REQUESTS=5)


def test_the_ramp_finds_saturation(k6, new_key):
    key = new_key(rate_limits=[{"requests": 10, "every": "1s"}])
    assert "Saturated at" in k6(
        "ramp", THRESHOLD_FAILED, API_KEY=key, RATE=40, SECONDS=5
    )


@pytest.mark.parametrize("fault", ["cut_after=5", "error_after=5 code=<b>"])
def test_broken_streams_fail(k6, single_node, fault, tmp_path):
    summary = k6("smoke", THRESHOLD_FAILED, BASE_URL=single_node(fault))
    assert (figure(summary, "Served"), figure(summary, "Failed")) == (2, 2)
    assert "<b>" not in (tmp_path / "tyr-report-smoke.html").read_text()


@pytest.mark.parametrize(
    ("variables", "status", "message"),
    [
        ({"MAX_FIRST_TOKEN_MS": 50}, THRESHOLD_FAILED, "FAILED"),
        ({"API_KEY": "sk-tyr-wrong"}, ABORTED, "401 invalid_api_key"),
        ({"MODEL": ""}, ABORTED, "MODEL is missing"),
        ({"MAX_USD": "1,5"}, 107, "MAX_USD must be a number"),
    ],
)
def test_a_failure_names_its_cause(k6, variables, status, message):
    assert message in k6("smoke", status, **variables)
