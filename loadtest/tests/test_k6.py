"""The k6 scenarios, run by real k6 against real nodes: they pass when they should, and fail when they should."""

import json
import re
import subprocess
import sys
import tempfile
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread

import pytest

sys.path.insert(0, str(Path(__file__).parents[1] / "lib"))
import fleet
import harness

THRESHOLD_FAILED, SCRIPT_FAILED, ABORTED = 99, 107, 108
# Longer than Tyr holds back the beginning of a stream.
DELAY_MS = 2500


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
    def start(directives="", *flags):
        processes = new_processes()
        _, mock = harness.start_mock(
            processes, "dev", "--directives", directives, *flags
        )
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
            harness.K6 / f"{scenario}.js",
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


def figure(summary, title, column=0):
    row = re.search(rf"(?m)^  {re.escape(title)} +\$?(\d.*)", summary)[1]
    return float(row.split()[column].replace(",", ""))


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


@pytest.mark.parametrize("scenario", ["smoke", "streaming", "agent", "ramp", "soak"])
def test_a_late_first_token_is_measured(k6, single_node, scenario):
    """A busy machine only adds time, so the upper bound is the end of the stream, one second later."""
    url = single_node(f"stall_after=1 stall_ms={DELAY_MS} tokens=21 token_ms=50")
    load = {"BASE_URL": url, "TURNS": 1, "RATE": 3}
    with ThreadPoolExecutor() as pool:
        lenient_run = pool.submit(k6, scenario, **load, MAX_FIRST_TOKEN_MS=30_000)
        failed = k6(scenario, THRESHOLD_FAILED, **load, MAX_FIRST_TOKEN_MS=DELAY_MS - 1)
    passed = lenient_run.result()
    assert f"{scenario}: passed." in passed
    assert f"{scenario}: FAILED. The first token took" in failed
    assert "Not saturated" not in failed
    generation_times = []
    for summary in (passed, failed):
        first_token = figure(summary, "Time to first token (ms)")
        assert first_token >= DELAY_MS
        generation_times.append(
            figure(summary, "Whole response (ms)", -1) - first_token
        )
    assert max(generation_times) > 500


@pytest.mark.parametrize("keeps_timing", [True, False])
def test_a_run_fails_if_it_cannot_tell_the_overhead(k6, single_node, keeps_timing):
    """A proxy adds time that the node cannot see, as a starved node does."""
    url = single_node()

    class SlowProxy(BaseHTTPRequestHandler):
        def do_POST(self):
            body = self.rfile.read(int(self.headers["content-length"]))
            request = urllib.request.Request(url + self.path, body, dict(self.headers))
            time.sleep(1.5)
            with urllib.request.urlopen(request) as response:
                self.send_response(200)
                for name, value in response.getheaders():
                    if keeps_timing or name.lower() != "server-timing":
                        self.send_header(name, value)
                self.end_headers()
                self.wfile.write(response.read())

    with ThreadingHTTPServer(("127.0.0.1", 0), SlowProxy) as proxy:
        Thread(target=proxy.serve_forever, daemon=True).start()
        summary = k6(
            "unary",
            THRESHOLD_FAILED,
            BASE_URL=f"http://127.0.0.1:{proxy.server_port}",
            MAX_OVERHEAD_MS=1000,
        )
        proxy.shutdown()
    assert "FAILED. The overhead is unknown" in summary
    if keeps_timing:
        assert figure(summary, "Unexplained time (ms)") > 1000
    else:
        assert "had no server-timing header" in summary


def test_slow_unary_responses_fail(k6, single_node):
    url = single_node("ttft=500")
    summary = k6("unary", THRESHOLD_FAILED, BASE_URL=url, MAX_FIRST_TOKEN_MS=499)
    assert "FAILED. The whole response took" in summary
    assert re.search("time_to_first_token.* no data", summary)


def test_the_ramp_finds_a_known_capacity(k6, single_node):
    """Five slots serve two requests per second. Further ones get their head at once, and wait."""
    url = single_node(f"head_first ttft={DELAY_MS}", "--capacity=5")
    assert "passed. Not saturated" in k6("ramp", BASE_URL=url, RATE=2, SECONDS=10)
    summary = k6(
        "ramp",
        THRESHOLD_FAILED,
        BASE_URL=url,
        RATE=6,
        SECONDS=10,
        MAX_FIRST_TOKEN_MS=7000,
    )
    assert float(re.search(r"(?:Saturated|Too slow) at ([\d.]+)", summary)[1]) > 2


@pytest.mark.parametrize("scenario", ["smoke", "agent"])
def test_no_conversation_repeats_within_a_run_or_in_the_next(
    k6, nodes, new_key, scenario
):
    key = new_key(cache={"ttl": "1h"})
    for _ in range(2):
        summary = k6(
            scenario, API_KEY=key, BASE_URL=harness.origin(nodes[0].listen), TURNS=1
        )
        assert figure(summary, "Cache hits") == 0
        assert "$0.15 per million input tokens" in summary


def test_a_shipped_trace_is_replayed(k6):
    rows = (harness.K6 / "traces/azure-conv.csv").read_text().split()[1:]
    times = [float(row.split(",")[0]) for row in rows]
    summary = k6("replay", SECONDS=4)
    assert figure(summary, "Served") == sum(it - times[0] < 4 for it in times) > 5


def test_a_trace_is_read_as_people_write_it_and_stays_within_the_cap(k6, tmp_path):
    trace = tmp_path / "trace.csv"
    text = "Output, Second,INPUT\r\n7,101,4000\r\n\r\n5,100,1000\r\n"
    trace.write_text(text, encoding="utf-8-sig")
    summary = k6("replay", TRACE=trace)
    assert figure(summary, "Output tokens") == 12
    assert 4500 < figure(summary, "Input tokens") < 5500
    summary = k6("replay", ABORTED, TRACE=trace, MAX_USD=0.001)
    assert "spending cap" in summary and figure(summary, "Served") == 1
    for wrong, encoding, cause in [
        (text, "utf-16", "UTF-16"),
        (text + "1,x,1", "utf-8", "line 5: second must be a number"),
        ("second,input\n1,1", "utf-8", "lacks the columns output"),
    ]:
        trace.write_text(wrong, encoding=encoding)
        assert cause in k6("replay", SCRIPT_FAILED, TRACE=trace)


def test_a_trace_from_a_spreadsheet_is_replayed(k6, tmp_path):
    trace = tmp_path / "Verkehr im März.csv"
    trace.write_text("second;input;output\n0,1;1.200;5\n0,5;1.400;7\n")
    summary = k6("replay", TRACE=trace)
    assert figure(summary, "Output tokens") == 12
    assert 2400 < figure(summary, "Input tokens") < 2900


def test_cache_hits_are_reported_apart(k6, nodes, new_key):
    key = new_key(cache={"ttl": "1h"})
    summary = k6(
        "smoke", API_KEY=key, BASE_URL=harness.origin(nodes[0].listen), CONVERSATIONS=1
    )
    assert "2 of 4 responses came from Tyr's cache" in summary
    assert figure(summary, "Time to first token (ms)") >= 100
    assert figure(summary, "Output tokens") == 2 * 20


def test_tokens_from_the_prompt_cache_of_a_provider_are_counted(k6, single_node):
    summary = k6("smoke", BASE_URL=single_node("cached=10"))
    assert figure(summary, "Cached input tokens") == 4 * 10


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
        {"rate_limits": [{"tokens": 2000, "every": "1h"}]},
        {"budgets": [{"limit_usd": 0.0008, "every": "1d"}]},
        {"rate_limits": [{"tokens": 2000, "every": "1h", "enforcement": "strict"}]},
        {"budgets": [{"limit_usd": 0.0008, "every": "1d", "enforcement": "strict"}]},
    ],
)
def test_a_shared_limit_holds(k6, new_key, limits):
    summary = k6("limits", API_KEY=new_key(**limits), REQUESTS=50)
    assert " holds: " in summary and "Of a burst of 90 requests" in summary
    assert re.search(r"refused: 429 \w+ virtual_key/", summary)


@pytest.mark.parametrize(("variables", "most"), [({}, 19), ({"SLACK": 5}, 23)])
def test_a_limit_holds_without_a_burst(k6, single_node, variables, most):
    load = {"BASE_URL": single_node(), "BURST": 0, "RATE": 20, "REQUESTS": 40}
    summary = k6("limits", API_KEY=harness.KEYS["limited"], **load, **variables)
    assert f"of 18 that were left (at most {most} allowed)" in summary
    assert "burst" not in summary


def test_a_burst_that_is_refused_within_the_limit_fails(k6, new_key):
    key = new_key(rate_limits=[{"requests": 30, "every": "1m"}, {"concurrent": 3}])
    summary = k6("limits", THRESHOLD_FAILED, API_KEY=key, REQUESTS=50)
    assert "was not usable in a burst" in summary
    assert re.search("burst_served_of_minimum.* FAILED", summary)


@pytest.mark.parametrize(("cap", "least", "most"), [(0.005, 0, 0), (0.0065, 90, 110)])
def test_a_burst_counts_toward_the_spending_cap(k6, cap, least, most):
    """Each request counts as about $0.00006."""
    summary = k6("limits", ABORTED, MAX_USD=cap)
    assert "raise MAX_USD" in summary
    assert least <= figure(summary, "Served") <= most


def test_nodes_that_each_grant_the_whole_limit_fail(k6, single_node):
    apart = f"{single_node()},{single_node()}"
    summary = k6(
        "limits",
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
    assert "FAILED. 2 of 4 requests were not served, most often failed: " in summary
    assert "<b>" not in (tmp_path / "tyr-report-smoke.html").read_text()


@pytest.mark.parametrize(
    ("variables", "status", "message"),
    [
        ({"MAX_FIRST_TOKEN_MS": 50}, THRESHOLD_FAILED, "FAILED. The first token took"),
        ({"MAX_OVERHEAD_MS": 0}, THRESHOLD_FAILED, "FAILED. The gateway itself took"),
        ({"API_KEY": "sk-tyr-wrong"}, ABORTED, "401 invalid_api_key"),
        ({"MODEL": ""}, ABORTED, "MODEL is missing"),
        ({"MAX_USD": "1,5"}, 107, "MAX_USD must be a number"),
    ],
)
def test_a_failure_names_its_cause(k6, variables, status, message):
    assert message in k6("smoke", status, **variables)


@pytest.mark.parametrize("is_shared", [True, False])
def test_fairness_fails_only_if_the_other_key_starves(k6, nodes, is_shared):
    def create(kind, **entity):
        return call(f"{harness.origin(nodes[0].admin)}/api/{kind}", fleet.ADMIN, entity)

    team = f"fairness-{is_shared}"
    create("teams", name=team, rate_limits=[{"requests": 5, "every": "1h"}])
    batch, teammate = (
        create(
            "virtual-keys", name=team + name, team=team, providers=[{"name": "openai"}]
        )["value"]
        for name in "ab"
    )
    summary = k6(
        "fairness",
        THRESHOLD_FAILED if is_shared else 0,
        API_KEY=teammate if is_shared else harness.KEYS["load"],
        BATCH_KEY=batch,
        RATE=2,
        BATCH_RATE=10,
        WARM_UP_SECONDS=0,
    )
    assert "the other key had" in summary
    assert ("`fair: true`" in summary) == is_shared
