"""The image of docker/Dockerfile as the services of docker/compose.yaml.

Debian's Postgres, HAProxy and Prometheus run in place of those images that come from a registry.
"""

import json
import os
import re
import shutil
import subprocess
import tempfile
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from containers import (
    ROOT,
    Command,
    Image,
    build,
    container,
    enter_network,
    eventually,
    process,
    run,
)

DOCKER = ROOT / "docker"
COMPOSE = run(
    "docker-compose", "-f", DOCKER / "compose.yaml", "config", "--format=json"
)
SERVICES: dict[str, Any] = json.loads(COMPOSE)["services"]
OURS = [name for name, service in SERVICES.items() if service["image"] == "tyr-demo"]
NODES = [name for name in OURS if name != "mock-llm"]
PROMETHEUS = ROOT / ".cache/prometheus/usr/bin"


@pytest.fixture(scope="session")
def folder() -> Iterator[Path]:
    """Removed at the end, unlike pytest's own folder: images are large."""
    with tempfile.TemporaryDirectory() as path:
        os.chmod(path, 0o755)
        yield Path(path)


@pytest.fixture(scope="session")
def image(folder: Path) -> Image:
    built = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"), "debug")
    tyr = Path(os.environ.get("TYR_BIN", built / "tyr"))
    return build(tyr, Path(os.environ.get("MOCK_BIN", built / "mock-llm")), folder)


@pytest.fixture(scope="session")
def cluster(image: Image, folder: Path) -> Iterator[None]:
    """Every service but Grafana."""
    hosts = folder / "hosts"
    enter_network(OURS, [name for name in SERVICES if name not in OURS], hosts)
    with ExitStack() as stack:
        start_postgres(stack, folder)
        for name in OURS:
            service = SERVICES[name]
            volumes = {"/etc/hosts": hosts}
            for volume in service.get("volumes", []):
                target = volume["target"]
                volumes[target] = Path(volume["source"])
                if volume["type"] == "volume":
                    volumes[target] = folder / name
                    new_volume(folder / name, image.root / target[1:])
            command = container(
                name,
                image,
                volumes,
                service.get("environment", {}),
                service["entrypoint"],
            )
            stack.enter_context(process(command, folder / f"{name}.log"))
        for node in NODES:
            await_answer(f"http://{node}:9091/readyz")

        [volume] = SERVICES["haproxy"]["volumes"]
        command = ["haproxy", "-db", "-f", volume["source"]]
        stack.enter_context(process(command, folder / "haproxy.log"))
        await_answer("http://haproxy/v1/models", 401)
        start_prometheus(stack, folder)
        yield


def new_volume(volume: Path, inside: Path) -> None:
    """A new volume has the owner that its folder has in the image."""
    volume.mkdir()
    os.chown(volume, inside.stat().st_uid, inside.stat().st_gid)


def start_postgres(stack: ExitStack, folder: Path) -> None:
    data = folder / "postgres"
    data.mkdir()
    shutil.chown(data, "postgres")
    options = ["--username=tyr", "--encoding=UTF8", "--locale=C.UTF-8", "--no-sync"]
    run(*postgres("initdb", "--auth=trust", *options, f"--pgdata={data}"))
    with (data / "pg_hba.conf").open("a") as rules:
        rules.write("host all all samenet trust\n")
    command = postgres("postgres", "-F", "-D", f"{data}", "-h", "*", "-k", "")
    stack.enter_context(process(command, folder / "postgres.log"))
    createdb = postgres("createdb", "--host=postgres", "--username=tyr", "tyr")
    eventually(
        "Postgres has a database",
        lambda: subprocess.call(createdb, stderr=subprocess.DEVNULL) == 0,
    )


def postgres(program: str, *options: str) -> list[str]:
    """A command of Postgres, which refuses to run as root."""
    [*_, programs] = sorted(Path("/usr/lib/postgresql").glob("*/bin"))
    user = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"]
    return [*user, f"{programs}/{program}", *options]


def start_prometheus(stack: ExitStack, folder: Path) -> None:
    """Starts Prometheus as configured, but it collects every second."""
    shutil.copytree(DOCKER / "prometheus", folder / "prometheus")
    file = folder / "prometheus/prometheus.yml"
    file.write_text(file.read_text().replace("interval: 15s", "interval: 1s"))
    options = [f"--config.file={file}", f"--storage.tsdb.path={folder}/metrics"]
    command: Command = [PROMETHEUS / "prometheus", *options]
    stack.enter_context(process(command, folder / "prometheus.log"))
    await_answer("http://prometheus:9090/-/ready")


def await_answer(url: str, status: int = 200) -> None:
    eventually(f"{url} answers {status}", lambda: send(url) == status)


def send(url: str, body: Any = None, key: str = "") -> int | None:
    """The status of the answer, if there is one."""
    data = None if body is None else json.dumps(body).encode()
    headers = {"authorization": f"Bearer {key}", "content-type": "application/json"}
    request = urllib.request.Request(url, data, headers)
    try:
        with urllib.request.urlopen(request, timeout=10) as answer:
            answer.read()
            return int(answer.status)
    except urllib.error.HTTPError as error:
        return error.code
    except OSError:
        return None


def ask(
    text: str, key: str = "sk-tyr-demo-0000000000000000", stream: bool = False
) -> int | None:
    """Sends a request as a client does, through HAProxy."""
    messages = [{"role": "user", "content": text}]
    body = {"model": "gpt-6-luna", "messages": messages, "stream": stream}
    return send("http://haproxy/v1/chat/completions", body, key)


def has_data(query: str) -> bool:
    """Fails if Prometheus refuses the query."""
    url = "http://prometheus:9090/api/v1/query?"
    url += urllib.parse.urlencode({"query": query})
    with urllib.request.urlopen(url, timeout=10) as answer:
        return bool(json.load(answer)["data"]["result"])


def test_the_image_has_no_shell(image: Image) -> None:
    assert sorted(os.listdir(image.root / "usr/bin")) == ["mock-llm", "tyr"]
    assert not (image.root / "bin").exists()


def test_the_image_has_the_licences_of_its_contents(image: Image) -> None:
    doc = image.root / "usr/share/doc"
    assert (doc / "tyr/copyright").read_text() == (ROOT / "LICENSE").read_text()
    assert "\npingora-core " in (doc / "tyr/THIRD-PARTY-NOTICES.txt").read_text()
    assert (doc / "tyr/THIRD-PARTY-NOTICES-rust.html").is_file()
    for library in ("libc6", "libgcc-s1"):
        assert "Free Software Foundation" in (doc / library / "copyright").read_text()
    assert "glibc=2." in (doc / "libc6/source").read_text()
    for licence in ("LGPL-2.1", "GPL-3"):
        assert (image.root / "usr/share/common-licenses" / licence).is_file()


def test_compose_builds_one_image_and_finds_its_files() -> None:
    [builder] = [it for it in SERVICES.values() if "build" in it]
    assert builder["build"]["args"] == {"PROFILE": "quick"}
    for service in SERVICES.values():
        for volume in service.get("volumes", []):
            assert volume["type"] == "volume" or Path(volume["source"]).exists()


def test_the_nodes_are_one_cluster(image: Image, cluster: None) -> None:
    token = SERVICES["tyr-1"]["environment"]["TYR_ADMIN_TOKEN"]
    inside = ["ip", "netns", "exec", "tyr-1", "env", f"TYR_ADMIN_TOKEN={token}"]
    status = run(*inside, image.root / "usr/bin/tyr", "cluster", "status")
    assert re.findall(r"^(\S+) +up ", status, re.MULTILINE) == NODES, status


def test_the_dashboard_has_data(cluster: None) -> None:
    """Requests with every outcome that a panel shows."""
    assert ask("hello") == 200
    assert ask("hello", stream=True) == 200
    assert ask("hello", key="sk-tyr-unknown") == 401
    assert ask("[[mock status=500]]") == 500
    while ask("hello") == 200:  # until the limit of the key
        pass
    dashboard = (DOCKER / "grafana/dashboards/tyr.json").read_text()
    for query in re.findall(r'"expr": ("(?:[^"\\]|\\.)*")', dashboard):
        text = json.loads(query).replace("$__rate_interval", "1m")
        text = text.replace("$instance", ".*")
        # This fleet is healthy, and has no sites.
        if not re.match(r"max by \([\w, ]+\) \(tyr_(conditions|sites)\b", text):
            eventually(f"there is data for {text}", partial(has_data, text))


def test_every_alert_fires() -> None:
    rules = DOCKER / "prometheus/alerts.yml"
    run(PROMETHEUS / "promtool", "check", "config", rules.with_name("prometheus.yml"))
    tests = Path(__file__).with_name("alerts_test.yml")
    run(PROMETHEUS / "promtool", "test", "rules", tests)
    for alert in re.findall(r"alert: (\w+)", rules.read_text()):
        assert alert in tests.read_text()
