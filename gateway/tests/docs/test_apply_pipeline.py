"""Runs the job `apply` of conf/apply-pipeline.yml as a runner would, against a node."""

import os
import re
import subprocess
import tempfile
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml
from programs import ROOT, Program, binary, free_port, get

WORKFLOW = (ROOT / "conf/apply-pipeline.yml").read_text()
CREATE, DECRYPT = re.findall(r"(?m)^#   (openssl .*)", WORKFLOW)
TOKEN = "token-of-the-pipeline-0123456789abcdef"


def shell(folder: Path, command: str) -> str:
    return subprocess.check_output(["bash", "-ec", command], cwd=folder, text=True)


class Pipeline:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.listen, self.admin = (f"127.0.0.1:{free_port()}" for _ in range(2))
        (folder / "tyr.yaml").write_text(f"""version: 1
server: {{listen: "{self.listen}", admin_listen: "{self.admin}", data_dir: {folder}}}
store: {{path: {folder}/tyr.db}}
admin: {{tokens: [{{name: pipeline, role: admin, value: {TOKEN}}}]}}
""")
        (folder / "fleet").mkdir()
        (folder / "fleet/keys.yaml").write_text("virtual_keys: [{name: shop}]")
        shell(folder, f"{CREATE} -nodes".replace("rsa:4096", "rsa:2048"))
        self.recipient = (folder / "recipient.pem").read_text()

    def run(self, after_apply: str = "") -> tuple[bool, str, str]:
        """Whether the job passed, and all that outlives it: its log and its summary."""
        summary = self.folder / "summary"
        summary.write_text("")
        passed, log = True, ""
        with tempfile.TemporaryDirectory() as temporary:
            variables = {
                "PATH": f"{binary('TYR_BIN', 'tyr').parent}:{os.environ['PATH']}",
                "RUNNER_TEMP": temporary,
                "GITHUB_STEP_SUMMARY": str(summary),
                "TYR_ADMIN_URL": f"http://{self.admin}",
            }
            settings = {"TYR_ADMIN_TOKEN": TOKEN, "TYR_KEYS_RECIPIENT": self.recipient}
            for step in yaml.safe_load(WORKFLOW)["jobs"]["apply"]["steps"]:
                if "run" not in step or not (passed or step.get("if") == "always()"):
                    continue
                own = {name: settings.get(name, "") for name in step.get("env", {})}
                script = step["run"] + after_apply * step["run"].startswith("tyr apply")
                done = subprocess.run(
                    ["bash", "-ec", script],
                    cwd=self.folder,
                    env=variables | own,
                    check=False,
                    capture_output=True,
                    text=True,
                )
                passed &= done.returncode == 0
                log += done.stdout + done.stderr
        return passed, log, summary.read_text()


@pytest.fixture
def pipeline(tmp_path: Path) -> Iterator[Pipeline]:
    it = Pipeline(tmp_path)
    tyr = binary("TYR_BIN", "tyr")
    node = Program(tmp_path, tyr, "serve", "--conf", tmp_path / "tyr.yaml")
    try:
        node.await_ready(lambda: get(f"http://{it.admin}/readyz"))
        yield it
    finally:
        node.kill()


@pytest.mark.parametrize("after_apply", ["", "; exit 1"], ids=["passes", "fails late"])
def test_only_the_recipient_gets_a_new_key(
    pipeline: Pipeline, after_apply: str
) -> None:
    passed, log, summary = pipeline.run(after_apply)
    assert passed == (not after_apply), log
    block = summary.split("```")[1]
    assert block in log
    (pipeline.folder / "new-keys.pem").write_text(block)
    [key] = re.findall(r"sk-tyr-\S+", shell(pipeline.folder, DECRYPT))
    assert key not in log + summary
    request = urllib.request.Request(
        f"http://{pipeline.listen}/v1/models",
        headers={"authorization": f"Bearer {key}"},
    )
    with urllib.request.urlopen(request, timeout=30) as response:
        assert response.status == 200
    passed, _, summary = pipeline.run()
    assert (passed, summary) == (True, "")


@pytest.mark.parametrize("wrong", ["", "not a certificate"])
def test_nothing_is_applied_without_a_recipient(pipeline: Pipeline, wrong: str) -> None:
    right, pipeline.recipient = pipeline.recipient, wrong
    passed, log, _ = pipeline.run()
    assert not passed
    assert "TYR_KEYS_RECIPIENT" in log
    pipeline.recipient = right
    assert "BEGIN CMS" in pipeline.run()[2]
