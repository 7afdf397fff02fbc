"""Claude Code writes the real value of a masked secret or nothing, but never its placeholder.

The scripted model copies a key to a new file. It knows the key only by the placeholder in the
request that it is answering.
"""

import contextlib
import json
import re
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from coding_agents import Done, claude, told
from processes import KEY, ROOT
from scripted_model import Json, ScriptedModel

pytestmark = pytest.mark.system_tier

SECRET = "q7Vx2LmZ9rTb4KdW8sYh3NcF"
EMAIL = "owner@harbour-works.de"
# With its label, because the prompt of Claude Code has an address too.
PLACEHOLDER = re.compile(r"API_KEY=(\[(SECRET|EMAIL)_[0-9a-f]{16}\])")
FILE_SERVER = ROOT / "gateway/tests/sdk/mcp/node_modules/@modelcontextprotocol/server-filesystem"
MCP_WRITE = "mcp__gateway__files__write_file"


def call(tool: str, **arguments: object) -> Json:
    return {"name": tool, "input": arguments}


# A response without a call, which ends a turn or a subagent, or is the summary of a compaction.
REPORT: Json = {}


class Model(ScriptedModel):
    """Takes one step for each request, with the request's placeholder in place of `$key`."""

    def __init__(self) -> None:
        super().__init__()
        self.steps: list[Json] = []
        self.calls: list[Json] = []
        self.open_call: Json | None = None

    def respond(self, request: Json) -> tuple[str, list[Json]]:
        if self.open_call and self.open_call["id"] not in self.results:
            return "OK", [self.open_call]  # Claude Code is retrying.
        found = PLACEHOLDER.search(json.dumps(request["messages"]))
        key = found[1] if found else "unknown"
        step = self.steps.pop(0) if self.steps else REPORT
        if step is REPORT:
            return f"The file has API_KEY={key}", []
        made = json.loads(json.dumps(step).replace("$key", key)) | {"id": f"call_{len(self.calls)}"}
        self.calls.append(made)
        # The requests before the result of `Agent` are those of the subagent.
        self.open_call = None if made["name"] == "Agent" else made
        return "OK", [made]


class Project:
    def __init__(self, home: Path, url: str, model: Model, value: str) -> None:
        self.home, self.url, self.model, self.value = home, url, model, value
        self.line = f"API_KEY={value}\n"
        self.source, self.copy = home / "project/old.env", home / "project/new.env"
        self.source.write_text(self.line)
        self.read = call("Read", file_path=str(self.source))
        self.write = call("Write", file_path=str(self.copy), content="API_KEY=$key\n")

    def ask(self, prompt: str, *steps: Json) -> Done:
        """Continues the conversation."""
        self.model.steps, self.model.open_call = list(steps), None
        server = {"type": "http", "url": f"{self.url}/mcp", "headers": {"x-tyr-key": KEY}}
        servers = json.dumps({"mcpServers": {"gateway": server}})
        options = ["--mcp-config", servers, "--allowedTools", f"Read,Write,Agent,{MCP_WRITE}"]
        done = claude(self.url, self.home, prompt, "--continue", *options)
        assert self.model.steps == [], told(done)
        assert self.value not in self.model.received
        return done

    def files(self) -> dict[Path, str]:
        return {path: path.read_text() for path in self.source.parent.iterdir()}

    def assert_copied(self, done: Done) -> None:
        assert PLACEHOLDER.search(self.model.calls[-1]["input"]["content"])
        assert self.files() == {self.source: self.line, self.copy: self.line}, told(done)
        assert done.returncode == 0, told(done)

    def assert_refused(self, done: Done, reason: str) -> None:
        assert PLACEHOLDER.search(self.model.calls[-1]["input"]["content"])
        assert self.files() == {self.source: self.line}, told(done)
        assert done.returncode != 0, told(done)
        assert re.search(reason, json.loads(done.stdout)["result"]), told(done)


@contextlib.contextmanager
def project_trusting(folder: Path, tool: str, value: str = SECRET) -> Iterator[Project]:
    files, node = folder / "home/project", shutil.which("node")
    files.mkdir(parents=True)
    configuration = f"""
mcp: {{allowed_commands: [{node}]}}
mcp_servers:
  - {{name: files, transport: stdio, command: {node}, args: [{FILE_SERVER}/dist/index.js, {files}]}}
guardrails:
  - name: private
    type: builtin
    detect: [secret, email]
    action: mask
    restore: true
    trusted_tools: [{tool}]
    global: true
"""
    model = Model()
    with model.behind_tyr(folder, configuration) as tyr:
        yield Project(files.parent, tyr.url, model, value)


def copy_through_mcp(project: Project) -> Done:
    load = call("ToolSearch", query=f"select:{MCP_WRITE}")
    write = call(MCP_WRITE, path=str(project.copy), content="API_KEY=$key\n")
    return project.ask("Copy the key.", project.read, load, write)


@pytest.mark.parametrize("entry", ["files/write_file", "files__write_file"])
def test_a_trusted_mcp_tool_writes_the_value(tmp_path: Path, entry: str) -> None:
    with project_trusting(tmp_path, entry) as project:
        project.assert_copied(copy_through_mcp(project))


def test_an_untrusted_mcp_tool_writes_nothing(tmp_path: Path) -> None:
    with project_trusting(tmp_path, "Write, files/edit_file") as project:
        project.assert_refused(copy_through_mcp(project), "write_file.*trusted_tools")


def test_an_untrusted_mcp_tool_writes_no_address(tmp_path: Path) -> None:
    """Claude Code gets the address, because it is no secret, and then sends it to `/mcp`."""
    with project_trusting(tmp_path, "Write", EMAIL) as project:
        done = copy_through_mcp(project)
        assert project.files() == {project.source: project.line}, told(done)
        assert PLACEHOLDER.search(project.model.calls[-1]["input"]["content"])
        result = project.model.results[project.model.calls[-1]["id"]]
        assert result["is_error"] and "trusted_tools" in json.dumps(result), result


def copy_from_summary(project: Project) -> Done:
    # After a compaction, Claude Code attaches the last files that it has opened with `Read`.
    search = call("Bash", command="grep -r API_KEY project")
    for done in (project.ask("Find the key.", search), project.ask("/compact", REPORT)):
        assert done.returncode == 0, told(done)
    return project.ask("Copy the key.", project.write)


def copy_from_report(project: Project) -> Done:
    agent = call("Agent", description="Find", prompt="Find the key.", run_in_background=False)
    done = project.ask("Copy the key.", agent, project.read, REPORT, project.write)
    assert PLACEHOLDER.search(json.dumps(project.model.results["call_0"]))
    return done


@pytest.mark.parametrize("copy", [copy_from_summary, copy_from_report])
def test_a_secret_that_has_left_the_request_must_be_read_again(
    tmp_path: Path, copy: Callable[[Project], Done]
) -> None:
    with project_trusting(tmp_path, "Write") as project:
        project.assert_refused(copy(project), "cannot be restored.*read.*again")
        project.assert_copied(project.ask("Read it again.", project.read, project.write))
