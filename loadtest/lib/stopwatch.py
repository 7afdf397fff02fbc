"""Times calls of a node's admin port and commands of `tyr`, and knows which of them were left out."""

import contextlib
import json
import os
import re
import subprocess
import tempfile
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPMessage
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlencode

import fleet
import harness

PLACEHOLDER = re.compile(r"\{[^}]*\}")


@dataclass
class Cost:
    seconds: float = 0
    # Of the node and the command, without Postgres.
    cpu: float = 0
    # The peak of the command.
    mib: int = 0


@dataclass
class Response:
    headers: HTTPMessage
    text: str

    def json(self) -> Any:
        return json.loads(self.text)

    def cookie(self) -> dict[str, str]:
        return {"cookie": self.headers["set-cookie"].split(";")[0]}


def cpu_seconds(pid: int) -> float:
    # This is the id that `clock_getcpuclockid` returns. /proc has only hundredths of a second.
    return time.clock_gettime(~pid << 3 | 2)


def peak_mib(pid: int) -> int:
    with contextlib.suppress(OSError):
        if found := re.search(
            r"VmHWM:\s+(\d+)", Path(f"/proc/{pid}/status").read_text()
        ):
            return int(found[1]) >> 10
    return 0


class Stopwatch:
    """Keeps the cheapest run of each operation, since other work only adds to a cost."""

    def __init__(self, binary: str, folder: Path, admin: int) -> None:
        self.binary, self.folder, self.admin = binary, folder, admin
        self.node: harness.Process | None = None
        self.costs, self.failures = dict[str, Cost](), dict[str, str]()
        # Follows the name of each operation.
        self.suffix = ""
        self.env = {
            "TYR_ADMIN_URL": harness.origin(admin),
            "TYR_ADMIN_TOKEN": fleet.ADMIN,
            "HOME": str(folder),
            "RUST_LOG": "warn",
        }

    @contextlib.contextmanager
    def timing(self, operation: str) -> Iterator[Cost]:
        cost, node = Cost(), self.node
        cpu, began = cpu_seconds(node.pid) if node else 0, time.perf_counter()
        yield cost
        cost.seconds = time.perf_counter() - began
        cost.cpu += cpu_seconds(node.pid) - cpu if node else 0
        name = operation + self.suffix
        self.costs[name] = min(
            cost, self.costs.get(name, cost), key=lambda it: it.seconds
        )

    def call(
        self,
        route: str,
        *values: object,
        body: object = None,
        form: Mapping[str, str] | None = None,
        headers: Mapping[str, str] | None = None,
        status: int | None = None,
    ) -> Response:
        """`values` replace the placeholders of a route such as `GET /api/teams/{name}`.

        `headers` replace the admin token. `status` is an error that is expected.
        """
        method, target = route.split()[:2]
        quoted = (quote(str(it), safe="") for it in values)
        target = PLACEHOLDER.sub(lambda _: next(quoted), target)
        sent = {"origin": harness.origin(self.admin)}
        sent |= (
            {"authorization": f"Bearer {fleet.ADMIN}"} if headers is None else headers
        )
        data = None
        if form is not None:
            data, sent["content-type"] = (
                urlencode(form),
                "application/x-www-form-urlencoded",
            )
        elif body is not None:
            data, sent["content-type"] = json.dumps(body), "application/json"
        connection = HTTPConnection("127.0.0.1", self.admin, timeout=300)
        with contextlib.closing(connection), self.timing(route):
            connection.request(method, target, data, sent)
            response = connection.getresponse()
            text = response.read().decode()
        is_sent_away = response.headers.get("location", "").startswith("/sign-in?")
        if is_sent_away or response.status >= 400 and response.status != status:
            self.failures[route + self.suffix] = f"{response.status} {text[-400:]}"
        return Response(response.headers, text)

    def command(self, line: str, *values: object, exits: int = 0) -> str:
        """Runs a line such as `keys revoke {name}`, and returns its output. A `#` begins a note."""
        rest = iter(values)
        words = [
            PLACEHOLDER.sub(lambda _: str(next(rest)), it)
            for it in line.split("#")[0].split()
        ]
        with (
            tempfile.TemporaryFile("w+") as output,
            tempfile.TemporaryFile("w+") as errors,
        ):
            with self.timing(f"tyr {line}") as cost:
                process = subprocess.Popen(
                    [self.binary, *words],
                    cwd=self.folder,
                    env=self.env,
                    stdin=subprocess.DEVNULL,
                    stdout=output,
                    stderr=errors,
                )
                deadline = time.monotonic() + 300
                while not os.waitid(
                    os.P_PID, process.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT
                ):
                    cost.mib = max(cost.mib, peak_mib(process.pid))
                    if time.monotonic() > deadline:
                        process.kill()
                    time.sleep(0.002)
                cost.cpu = cpu_seconds(process.pid)
            output.seek(0)
            errors.seek(0)
            text = output.read()
            if process.wait() not in (0, exits):
                self.failures[f"tyr {line}{self.suffix}"] = (
                    f"exit code {process.returncode}: {(text + errors.read())[-400:]}"
                )
            return text

    def commands(self, *words: str) -> Iterator[str]:
        """Returns all commands, from their help."""
        text = subprocess.check_output(
            [self.binary, *words, "-h"], text=True, timeout=60
        )
        section = re.search(r"Commands:\n(.*?)\n\n", text, re.DOTALL)
        if not section:
            yield " ".join(["tyr", *words])
        for name in re.findall(r"(?m)^  (\S+)", section[1] if section else ""):
            if name != "help":
                yield from self.commands(*words, name)

    def left_out(self, openapi: Mapping[str, Any]) -> set[str]:
        """Returns the commands, routes and pages that were not timed."""
        routes = {
            f"{method.upper()} {path}"
            for path, methods in openapi["paths"].items()
            for method in methods
            if method != "parameters"
        }
        # Only the source lists the routes outside of /api.
        for file in ("lib.rs", "console/mod.rs"):
            source = (harness.ROOT / "gateway/admin/src" / file).read_text()
            for path, handlers in re.findall(
                r'(?s)\.route\(\s*"([^"]+)",(.*?)(?=\.route\(|\n\})', source
            ):
                routes |= {
                    f"{it.upper()} {path}"
                    for it in re.findall(r"\b(get|post)\(", handlers)
                }
        patterns = {
            it: PLACEHOLDER.sub("[^/? ]+", it) + r"($|[? ])"
            for it in routes | set(self.commands())
        }
        return {
            it
            for it, pattern in patterns.items()
            if not any(re.match(pattern, name) for name in self.costs)
        }
