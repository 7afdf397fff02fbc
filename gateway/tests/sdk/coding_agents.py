"""Runs Claude Code and Codex: unmodified, with a fresh home, offline."""

import os
import subprocess
from pathlib import Path

from processes import KEY, ROOT

MODULES = ROOT / "gateway" / "tests" / "sdk" / "js" / "node_modules"
CLAUDE = MODULES / "@anthropic-ai" / "claude-code-linux-x64" / "claude"
CODEX = ROOT / "gateway/tests/sdk/agents/node_modules/.bin/codex"
CLAUDE_MODEL = "claude-haiku-4-5"
CODEX_MODEL = "gpt-5-codex"

Done = subprocess.CompletedProcess[str]


def run(command: list[str | Path], home: Path, variables: dict[str, str]) -> Done:
    """Runs a command with this environment and nothing of ours."""
    environment = {
        "HOME": str(home),
        "PATH": os.environ["PATH"],
        "LANG": "C.UTF-8",
        "TMPDIR": str(home),
        **variables,
    }
    return subprocess.run(
        command,
        cwd=home,
        env=environment,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )


def claude(
    url: str, home: Path, prompt: str, *arguments: str, **variables: str | None
) -> Done:
    """Runs Claude Code. A variable that is None is not set."""
    given = {
        "ANTHROPIC_BASE_URL": url,
        "ANTHROPIC_AUTH_TOKEN": KEY,
        "ANTHROPIC_MODEL": CLAUDE_MODEL,
        "ANTHROPIC_SMALL_FAST_MODEL": CLAUDE_MODEL,
        "CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC": "1",
        "DISABLE_AUTOUPDATER": "1",
        **variables,
    }
    environment = {name: value for name, value in given.items() if value is not None}
    command = [CLAUDE, "-p", prompt, "--output-format", "json", *arguments]
    return run(command, home, environment)


def codex(
    url: str,
    home: Path,
    prompt: str,
    *arguments: str,
    sockets: bool = False,
    key: str = KEY,
    model: str = CODEX_MODEL,
) -> Done:
    """Runs Codex. `sockets`: over a WebSocket, which its log shows."""
    folder = home / ".codex"
    folder.mkdir(exist_ok=True)
    (folder / "config.toml").write_text(
        f"""model = "{model}"
model_provider = "tyr"
approval_policy = "never"
sandbox_mode = "danger-full-access"

[model_providers.tyr]
name = "tyr"
base_url = "{url}/v1"
env_key = "TYR_KEY"
wire_api = "responses"
supports_websockets = {str(sockets).lower()}
"""
    )
    # With `--ephemeral`, a subagent could not inherit the conversation.
    command = [CODEX, "exec", "--json", "--skip-git-repo-check"]
    for setting in (
        "analytics.enabled=false",
        "check_for_update_on_startup=false",
        "features.plugins=false",
    ):
        command += ["-c", setting]
    variables = {"CODEX_HOME": str(folder), "TYR_KEY": key}
    if sockets:
        variables["RUST_LOG"] = "codex_api=info"
    return run([*command, *arguments, prompt], home, variables)


def told(done: Done) -> str:
    """What a failed test shows."""
    return f"exit {done.returncode}\n{done.stdout[-3000:]}\n{done.stderr[-3000:]}"
