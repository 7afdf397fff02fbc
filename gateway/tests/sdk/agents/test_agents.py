"""Claude Code and Codex through tyr: unmodified, with a fresh home, offline.

The mock provider asks for one tool call; the agent runs it and sends the
result back, so each exchange takes two calls of the model.
"""

import json

import pytest

from coding_agents import claude, codex, told
from processes import KEY, LIMITED_KEY, binary, eventually

pytestmark = pytest.mark.system_tier


def records_of(stack, endpoint, count):
    def enough():
        records = [one for one in stack.tyr.records() if one["endpoint"] == endpoint]
        return len(records) >= count and records

    return eventually(f"{count} records of {endpoint}", enough)


def test_claude_code_says_pong(stack, tmp_path):
    done = claude(stack.tyr.url, tmp_path, "say pong")
    assert done.returncode == 0, told(done)
    result = json.loads(done.stdout)
    assert result["type"] == "result" and result["is_error"] is False, told(done)
    assert result["result"], told(done)
    record = records_of(stack, "messages", 1)[-1]
    assert record["end_reason"] == "success" and record["basis"] == "reported", record
    assert record["input_tokens"] > 0 and record["output_tokens"] > 0


@pytest.mark.parametrize("prefix", ["", "/anthropic"])
def test_claude_code_uses_a_tool(stack, tmp_path, prefix):
    prompt = """[[mock tool=Bash args='{"command":"echo pong","description":"say it"}']] run it"""
    done = claude(
        stack.tyr.url,
        tmp_path,
        prompt,
        "--allowedTools",
        "Bash(echo:*)",
        ANTHROPIC_BASE_URL=stack.tyr.url + prefix,
        ANTHROPIC_AUTH_TOKEN=None if prefix else KEY,
        **({"ANTHROPIC_API_KEY": KEY} if prefix else {}),
    )
    assert done.returncode == 0, told(done)
    result = json.loads(done.stdout)
    assert result["is_error"] is False and result["num_turns"] >= 2, told(done)
    assert "pong" in result["result"], told(done)
    stats = stack.mock.stats()
    calls = [one for one in stats["recent"] if one["path"] == "/v1/messages"]
    assert len(calls) >= 2 and all(one["outcome"] == "finished" for one in calls), calls
    sent = dict(calls[-1]["headers"])
    assert sent["anthropic-beta"] and sent["x-api-key"] == "sk-upstream-anthropic-0001"
    assert KEY not in json.dumps(calls)
    records = records_of(stack, "messages", len(calls))
    assert len(records) == len(calls) and all(one["end_reason"] == "success" for one in records), records


def test_claude_code_takes_the_key_of_tyr_login(stack, tmp_path):
    login = {"value": KEY, "expires_at": "2100-01-01T00:00:00Z", "session": "none"}
    helper = {"apiKeyHelper": f"{binary('TYR_BIN', 'tyr')} token"}
    for file, content in ((".config/tyr/login.json", login), (".claude/settings.json", helper)):
        path = tmp_path / file
        path.parent.mkdir(parents=True)
        path.write_text(json.dumps(content))
    done = claude(stack.tyr.url, tmp_path, "say pong", ANTHROPIC_AUTH_TOKEN=None)
    assert done.returncode == 0 and json.loads(done.stdout)["is_error"] is False, told(done)
    assert records_of(stack, "messages", 1)[-1]["end_reason"] == "success"


def test_claude_code_is_told_its_limit(stack, tmp_path):
    options = {"ANTHROPIC_AUTH_TOKEN": LIMITED_KEY, "CLAUDE_CODE_MAX_RETRIES": "0"}
    claude(stack.tyr.url, tmp_path, "say pong", **options)
    done = claude(stack.tyr.url, tmp_path, "say pong", **options)
    assert json.loads(done.stdout)["is_error"] is True, told(done)
    assert "limit" in done.stdout.lower(), told(done)
    assert stack.mock.paths().get("/v1/messages", 0) == 1


def test_codex_says_pong(stack, tmp_path):
    done = codex(stack.tyr.url, tmp_path, "say pong")
    assert done.returncode == 0, told(done)
    events = [json.loads(line) for line in done.stdout.splitlines() if line.startswith("{")]
    kinds = [event["type"] for event in events]
    assert "turn.completed" in kinds, told(done)
    record = records_of(stack, "responses", 1)[-1]
    assert record["end_reason"] == "success" and record["output_tokens"] > 0, record


@pytest.mark.parametrize("sockets", [False, True])
def test_codex_uses_a_tool(stack, tmp_path, sockets):
    prompt = "[[mock tool=exec_command args='{\"cmd\":\"echo pong\"}']] run it"
    done = codex(stack.tyr.url, tmp_path, prompt, sockets=sockets)
    assert done.returncode == 0, told(done)
    events = [json.loads(line) for line in done.stdout.splitlines() if line.startswith("{")]
    ran = [event for event in events if event.get("item", {}).get("type") == "command_execution"]
    assert ran and "pong" in json.dumps(ran), told(done)
    assert any(event["type"] == "turn.completed" for event in events), told(done)
    assert ("connected to Responses WebSocket" in done.stderr) == sockets, told(done)
    calls = [one for one in stack.mock.stats()["recent"] if one["path"] == "/v1/responses"]
    assert len(calls) == 2 and all(one["outcome"] == "finished" for one in calls), calls
    records = records_of(stack, "responses", 2)
    assert all(one["end_reason"] == "success" for one in records if one["status"] == 200), records


def test_codex_stops_at_a_spent_budget(stack, tmp_path):
    from processes import SPENT_KEY

    done = codex(stack.tyr.url, tmp_path, "say pong", key=SPENT_KEY)
    assert done.returncode != 0 or "error" in done.stdout, told(done)
    assert stack.mock.requests() == 0
    assert "budget" in (done.stdout + done.stderr).lower() or "quota" in (done.stdout + done.stderr).lower(), told(done)
