"""The server scenarios of the official MCP conformance suite: suite -> adapter -> Tyr -> fixture server."""

import json
import subprocess
import sys
import threading
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from adapter import SERVER, Adapter
from fixture_server import FixtureServer

HERE = Path(__file__).parent
sys.path.insert(0, str(HERE.parent / "sdk"))

from processes import ADMIN, KEY, Mock, Tyr, eventually

REVISION = "2026-07-28"
SCENARIOS = 40
# The checks that Tyr fails on purpose. "Conformance" in docs/reference/mcp.md gives the reasons.
DIFFERENCES = {"dns-rebinding-protection:localhost-host-rebinding-rejected"}


@contextmanager
def serving(handler: Callable[..., BaseHTTPRequestHandler]) -> Iterator[str]:
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


def is_connected(tyr: Tyr) -> bool:
    url = f"{tyr.admin}/api/health/mcp-servers"
    request = urllib.request.Request(url, headers={"authorization": f"Bearer {ADMIN}"})
    with urllib.request.urlopen(request, timeout=60) as response:
        return b'"connected"' in response.read()


@pytest.fixture
def adapter(tmp_path: Path) -> Iterator[str]:
    with ExitStack() as stack:
        upstream = stack.enter_context(serving(FixtureServer))
        mock = Mock(tmp_path)
        stack.callback(mock.process.end)
        servers = f'mcp_servers: [{{name: {SERVER}, url: "{upstream}/mcp"}}]\n'
        tyr = Tyr(tmp_path, mock, servers)
        stack.callback(tyr.process.end)
        eventually("the fixture server is connected", lambda: is_connected(tyr))
        yield stack.enter_context(serving(partial(Adapter, tyr.port, KEY)))


@pytest.mark.parametrize("path", ["/mcp", f"/mcp/{SERVER}"])
def test_server_scenarios(adapter: str, path: str, tmp_path: Path) -> None:
    suite = HERE / "node_modules/.bin/conformance"
    options = f"server --url {adapter}{path} --suite all --spec-version {REVISION}"
    # The exit status ignores warnings, so the reports decide.
    subprocess.run([suite, *options.split(), "-o", tmp_path], timeout=300, check=False)
    reports = list(tmp_path.glob("server-*/checks.json"))
    assert len(reports) == SCENARIOS
    failed = {}
    for report in reports:
        # The directory is `server-SCENARIO-YYYY-MM-DDThh-mm-ss-mmmZ`.
        scenario = report.parent.name.removeprefix("server-").rsplit("-", 6)[0]
        for check in json.loads(report.read_text()):
            if check["status"] not in ("SUCCESS", "INFO"):
                failed[f"{scenario}:{check['id']}"] = check
    unexpected = [
        f"{check['status']} {name}: {check.get('errorMessage')}"
        for name, check in failed.items()
        if name not in DIFFERENCES
    ]
    assert not unexpected, "\n".join(sorted(unexpected))
    assert not DIFFERENCES - failed.keys(), "a listed difference now passes"
