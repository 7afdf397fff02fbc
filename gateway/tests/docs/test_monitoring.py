"""Checks the alerts for Prometheus and the dashboard for Grafana."""

import json
import re
import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
ALERTS = ROOT / "conf/prometheus-alerts.yml"
DASHBOARD = ROOT / "conf/grafana-dashboard.json"
PROMTOOL = ROOT / ".cache/prometheus/usr/bin/promtool"


def expressions() -> list[str]:
    """Returns all queries of the dashboard."""
    panels = json.loads(DASHBOARD.read_text())["panels"]
    targets = [target for panel in panels for target in panel.get("targets", [])]
    queries = [target["expr"] for target in targets]
    return [query.replace("$__rate_interval", "5m") for query in queries]


def check(rules: Path) -> None:
    """Lets Prometheus parse a file of rules."""
    run = subprocess.run(
        [PROMTOOL, "check", "rules", rules],
        check=False,
        capture_output=True,
        text=True,
    )
    assert run.returncode == 0, run.stdout + run.stderr


def test_prometheus_accepts_the_alerts() -> None:
    check(ALERTS)


def test_every_alert_links_to_its_entry_in_the_runbook() -> None:
    entries = (ROOT / "docs/runbook.md").read_text().split("\n#")
    for rule in ALERTS.read_text().split("- alert: ")[1:]:
        name = rule.split()[0]
        [heading] = [it.splitlines()[0] for it in entries if f"`{name}`" in it]
        anchor = re.sub(r"[^\w\- ]", "", heading.lower()).strip().replace(" ", "-")
        assert f"/runbook.md#{anchor}\n" in rule, name


def test_alerts_for_provider_overload_and_disk_fire(tmp_path: Path) -> None:
    attempts = 'tyr_upstream_attempts_total{provider="%s", outcome="%s"}'
    answers = 'tyr_requests_total{provider="%s", status="200", end="%s"}'
    refused = 'tyr_upstream_credential_failures_total{provider="%s", outcome="credential_refused"}'
    series = {
        answers % ("bad", "upstream_error"): "0+9x20",
        answers % ("good", "upstream_error"): "0+1x20",
        answers % ("good", "success"): "0+19x20",
        refused % "bad": "_x15 1x5",
        refused % "good": "1x20",
        attempts % ("bad", "server_error"): "0+9x20",
        attempts % ("good", "server_error"): "0+1x20",
        attempts % ("good", "answered"): "0+9x20",
        'tyr_refusals_total{reason="overloaded"}': "0+9x20",
        'tyr_degraded{reason="usage_file"}': " ".join(["1 0 0"] * 7),
    }
    firing = {
        "expr": 'count by (alertname, provider) (ALERTS{alertstate="firing"})',
        "eval_time": "20m",
        "exp_samples": [
            {"labels": '{alertname="TyrProviderFails", provider="bad"}', "value": 1},
            {"labels": '{alertname="TyrAnswersBreakOff", provider="bad"}', "value": 1},
            {
                "labels": '{alertname="TyrProviderRefusesCredential", provider="bad"}',
                "value": 1,
            },
            {"labels": '{alertname="TyrOverloaded"}', "value": 1},
            {"labels": '{alertname="TyrDiskFails"}', "value": 1},
        ],
    }
    inputs = [{"series": name, "values": values} for name, values in series.items()]
    test = {"interval": "1m", "input_series": inputs, "promql_expr_test": [firing]}
    file = tmp_path / "test.yml"
    file.write_text(json.dumps({"rule_files": [str(ALERTS)], "tests": [test]}))
    subprocess.run([PROMTOOL, "test", "rules", file], check=True)


def test_prometheus_accepts_the_queries_of_the_dashboard(tmp_path: Path) -> None:
    rules = [
        {"record": f"panel:{number}", "expr": query}
        for number, query in enumerate(expressions())
    ]
    assert rules
    file = tmp_path / "rules.yml"
    file.write_text(json.dumps({"groups": [{"name": "panels", "rules": rules}]}))
    check(file)


def test_all_metrics_exist() -> None:
    documented = (ROOT / "docs/reference/metrics.md").read_text()
    text = ALERTS.read_text() + " ".join(expressions())
    names = set(re.findall(r"tyr_[a-z_]+", text))
    unknown = {
        name for name in names if f"`{name.removesuffix('_bucket')}`" not in documented
    }
    assert not unknown
