"""Exports to a real S3 server, and loads the files with the scripts in `conf/`."""

import json
import os
import subprocess
import urllib.request
from datetime import UTC, datetime, timedelta

import boto3
import chdb.session
import duckdb
import pytest
from programs import KEY, ROOT, Mock, Program, binary, eventually, free_port, get

USER, SECRET = "tyr-test", "tyr-test-secret"
DAY_MS = 86_400_000


class Setup:
    """MinIO, and a node that exports to it."""

    def __init__(self, folder):
        self.folder, self.programs = folder, []

    def start(self):
        folder = self.folder
        self.port, self.admin, s3, console = (free_port() for _ in range(4))
        self.endpoint = f"http://127.0.0.1:{s3}"
        self.mock = self.keep(Mock(self.directory("mock")))
        self.minio = self.keep(
            Program(
                self.directory("minio"),
                *("minio", "server", "--quiet", "--certs-dir", folder / "certs"),
                *(
                    "--address",
                    f"127.0.0.1:{s3}",
                    "--console-address",
                    f"127.0.0.1:{console}",
                ),
                folder / "buckets",
            )
        )
        self.await_minio()
        self.s3 = boto3.client(
            "s3",
            endpoint_url=self.endpoint,
            region_name="us-east-1",
            aws_access_key_id=USER,
            aws_secret_access_key=SECRET,
        )
        self.s3.create_bucket(Bucket="billing")
        (folder / "tyr.yaml").write_text(f"""version: 1
server: {{listen: "127.0.0.1:{self.port}", admin_listen: "127.0.0.1:{self.admin}", data_dir: {folder}/data}}
admin: {{tokens: [{{name: test, role: admin, value: {KEY}}}]}}
store: {{path: {folder}/tyr.db}}
export:
  url: s3://billing/llm-usage
  endpoint: {self.endpoint}
  every: 1s
  auth: {{type: aws, access_key_id: {USER}, secret_access_key: {SECRET}}}
providers:
  - {{name: mock, kind: openai, base_url: {self.mock.url}/v1, allow_private_addresses: true, keys: [{{value: any}}]}}
models: [{{name: model, provider: mock, price: {{input: 1, output: 3}}}}]
governance: {{users: {{trusted_from: [127.0.0.1]}}}}
teams: [{{name: a}}, {{name: b}}]
virtual_keys:
  - {{name: a, team: a, value: {KEY}a, providers: [{{name: mock}}]}}
  - {{name: b, team: b, value: {KEY}b, providers: [{{name: mock}}]}}
""")
        self.node = self.keep(
            Program(
                folder, binary("TYR_BIN", "tyr"), "serve", "--conf", folder / "tyr.yaml"
            )
        )
        self.await_node()

    def directory(self, name):
        (self.folder / name).mkdir()
        return self.folder / name

    def keep(self, program):
        self.programs.append(program)
        return program

    def await_minio(self):
        self.minio.await_ready(
            lambda: get(f"{self.endpoint}/minio/health/cluster") is not None
        )

    def await_node(self):
        self.node.await_ready(lambda: get(f"http://127.0.0.1:{self.admin}/readyz"))

    def call(self, port, path, body=None, key=KEY, headers=None):
        request = urllib.request.Request(
            f"http://127.0.0.1:{port}{path}",
            data=body and json.dumps(body).encode(),
            headers={
                "authorization": f"Bearer {key}",
                "content-type": "application/json",
                **(headers or {}),
            },
        )
        with urllib.request.urlopen(request, timeout=30) as response:
            return json.load(response)

    def send(self, team, user):
        body = {
            "model": "model",
            "messages": [{"role": "user", "content": "Hi"}],
        }
        self.call(
            self.port,
            "/v1/chat/completions",
            body,
            KEY + team,
            {"x-tyr-user": user, "x-tyr-tags": f"owner={user}", "x-tyr-session": user},
        )

    def status(self):
        return self.call(self.admin, "/api/usage/export")

    def await_records(self, count):
        def total():
            status = self.status()
            return sum(
                it["records"] for it in status["open_days"] + status["closed_days"]
            )

        eventually(f"{count} records are exported", lambda: total() == count)

    def download(self):
        for entry in self.s3.list_objects_v2(Bucket="billing")["Contents"]:
            path = self.folder / "copy" / entry["Key"]
            path.parent.mkdir(parents=True, exist_ok=True)
            self.s3.download_file("billing", entry["Key"], path)
        return self.folder / "copy/llm-usage"


@pytest.fixture
def setup(tmp_path, monkeypatch):
    for name, value in {
        "MINIO_ROOT_USER": USER,
        "MINIO_ROOT_PASSWORD": SECRET,
        "MINIO_UPDATE": "off",
        "MINIO_BROWSER": "off",
        "MINIO_CALLHOME_ENABLE": "off",
        "AWS_EC2_METADATA_DISABLED": "true",
        "TYR_CLOCK_OFFSET_MS": str(-DAY_MS),
    }.items():
        monkeypatch.setenv(name, value)
    setup = Setup(tmp_path)
    try:
        setup.start()
        yield setup
    finally:
        for program in setup.programs:
            program.kill()


class DuckDb:
    """Reads a copy of the bucket, because its extension for S3 is a download."""

    def __init__(self, setup):
        self.setup, self.database = setup, duckdb.connect()

    def query(self, text):
        return [list(row) for row in self.database.execute(text).fetchall()]

    def load(self):
        self.database.execute(f"SET VARIABLE url = '{self.setup.download()}'")
        return self.query((ROOT / "conf/export-duckdb.sql").read_text())

    def forget(self, user):
        self.query(f"DELETE FROM usage WHERE \"user\" = '{user}'")


class ClickHouse:
    def __init__(self, setup):
        self.session = chdb.session.Session(str(setup.folder / "clickhouse"))
        self.parameters = {
            "url": f"{setup.endpoint}/billing/llm-usage",
            "key": USER,
            "secret": SECRET,
        }

    def query(self, text):
        result = self.session.query(text, "JSONCompactEachRow", params=self.parameters)
        return [json.loads(line) for line in result.bytes().splitlines()]

    def load(self):
        return self.query((ROOT / "conf/export-clickhouse.sql").read_text())

    def forget(self, user):
        self.query(f"DELETE FROM usage WHERE user = '{user}'")


@pytest.mark.parametrize("engine", [DuckDb, ClickHouse])
def test_a_warehouse_gets_each_record_once(setup, engine, monkeypatch):
    warehouse = engine(setup)
    for team, user in [("a", "zoe"), ("b", "zoe"), ("a", "bob")]:
        setup.send(team, user)
    setup.await_records(3)
    assert warehouse.load() == []

    setup.minio.kill()
    setup.send("b", "eve")
    eventually("the status has the error", lambda: setup.status()["error"])
    setup.minio.start()
    setup.await_minio()
    setup.await_records(4)
    setup.send("b", "last")
    setup.call(setup.admin, "/api/content/erase", {"user": "zoe", "team": "a"})
    setup.await_records(5)

    setup.node.stop()
    day = f"{datetime.now(UTC) - timedelta(days=1):%F}"
    monkeypatch.delenv("TYR_CLOCK_OFFSET_MS")
    setup.node.start()
    setup.await_node()
    verify = [binary("TYR_BIN", "tyr"), "usage", "export", "verify", "--day", day]
    environment = {
        **os.environ,
        "TYR_ADMIN_URL": f"http://127.0.0.1:{setup.admin}",
        "TYR_ADMIN_TOKEN": KEY,
    }
    eventually(
        "the day is verified",
        lambda: subprocess.run(verify, env=environment, check=False).returncode == 0,
    )

    records = setup.call(setup.admin, "/api/usage?from=3d")["data"]
    expected = sorted(
        [
            it["request_id"],
            it["user"],
            it["tags"]["owner"],
            it["session"],
            it["cost_nano_usd"],
        ]
        for it in records
    )
    assert [row[1] for row in expected].count("zoe") == 1
    for _ in range(2):
        assert warehouse.load() == []
        select = "SELECT request_id, \"user\", tags['owner'], session, cost_nano_usd FROM usage ORDER BY 1"
        assert warehouse.query(select) == expected
    assert warehouse.query("SELECT sum(records) FROM manifests") == [[5]]
    warehouse.forget("bob")
    assert len(warehouse.load()) == 1
