"""Claude Code edits files in the same way whether or not Tyr masks their values.

The scripted model knows the names of the files. It learns their content only from the results of
`Read`, and quotes all of it in its calls of `Edit` and `Write`.
"""

import base64
import hashlib
import json
import re
from pathlib import Path

import pytest
from coding_agents import claude, told
from scripted_model import Json, ScriptedModel

pytestmark = pytest.mark.system_tier

FILES = 100
FILES_PER_TURN = 20
GUARDRAIL = """guardrails:
  - name: private
    type: builtin
    detect: [secret, email, card, iban, ssn, ip]
    check: [request, response]
    action: mask
    restore: true
    trusted_tools: [Edit, Write]
    global: true
"""
# None has a Unicode escape, which Claude Code decodes in the arguments of `Edit`.
TEMPLATES = {
    "env": "PORT=5432\nAPI_KEY=$password\nGITHUB=$token\nOWNER=$email\n",
    "json": '{"port": 5432, "card": $card, "text": "$card", "to": "$email"}\n',
    "key.json": '{\n  "port": 5432,\n  "private_key": "$begin\\n$key\\n$key\\n$end\\n"\n}\n',
    "yaml": "port: 5432\nhosts: [$ip]\npassword: '$password'\n# Grüße an $email 🙂\n",
    "py": 'PORT = 5432\napi_key = "$password"\nprint("\\t$email\\n", ["$ssn"])\n',
    "sh": 'export API_KEY="$password"\nmysql -P 5432 -h $ip -p$password\n',
    "csv": "port,mail,iban,card\n5432,$email,$iban,$card\n",
    "md": "Port 5432: [$email](mailto:$email).\n",
    "pem": "port 5432\n$begin\n$key\n$key\n$end\n",
    "xml": '<db port="5432" host="$ip">\n\t<owner>$email</owner>\n</db>\n',
}
ARMOR = {"begin": "-----BEGIN PRIVATE KEY-----", "end": "-----END PRIVATE KEY-----"}


def planted_values(number: int) -> dict[str, str]:
    noise = base64.b64encode(hashlib.sha512(bytes([number])).digest(), b"xy").decode()
    return {
        "password": f"{noise[:22]}7q",
        "token": f"ghp_{noise[30:66]}",
        "key": noise[10:74],
        "email": f"owner{number}@harbour-works.de",
        "ip": f"93.184.216.{number + 100}",
        "ssn": f"536-90-{number + 4100}",
        "card": "4532015112830366",
        "iban": "DE89370400440532013000",
    }


def file_of(number: int) -> tuple[str, str]:
    suffix, template = list(TEMPLATES.items())[number % len(TEMPLATES)]
    values = planted_values(number) | ARMOR
    return f"f{number}.{suffix}", re.sub(r"\$(\w+)", lambda name: values[name[1]], template)


def edited(text: str) -> str:
    return re.sub(r"\b5432\b", "6432", text)


class Model(ScriptedModel):
    def __init__(self, paths: list[Path]) -> None:
        super().__init__()
        self.paths = paths

    def respond(self, request: Json) -> tuple[str, list[Json]]:
        if not request.get("tools"):
            return "OK", []
        left = [number for number in range(FILES) if f"edit_{number}" not in self.results]
        return "OK", [self.call(number) for number in left[:FILES_PER_TURN]]

    def call(self, number: int) -> Json:
        arguments = {"file_path": str(self.paths[number])}
        if not (result := self.results.get(f"read_{number}")):
            return {"id": f"read_{number}", "name": "Read", "input": arguments}
        lines = re.findall(r"^ *\d+[\t→](.*)", result["content"], re.MULTILINE)
        text = "\n".join(lines).rstrip("\n")
        if number % 3 == 0:
            arguments["content"] = edited(text) + "\n"
            return {"id": f"edit_{number}", "name": "Write", "input": arguments}
        arguments |= {"old_string": text, "new_string": edited(text)}
        return {"id": f"edit_{number}", "name": "Edit", "input": arguments}


def edit_all(folder: Path, configuration: str) -> tuple[dict[str, bytes], set[str]]:
    """Returns the edited files, and the kinds of planted values that the provider has seen."""
    home = folder / "home"
    home.mkdir(parents=True)
    files = {home / name: text for name, text in map(file_of, range(FILES))}
    for path, text in files.items():
        path.write_bytes(text.encode())
    model = Model(list(files))
    with model.behind_tyr(folder, configuration) as tyr:
        done = claude(tyr.url, home, "Change the port.", "--allowedTools", "Read,Edit,Write")
    assert done.returncode == 0, told(done)
    assert [result for result in model.results.values() if result.get("is_error")] == []
    seen = {
        kind
        for number in range(FILES)
        for kind, value in planted_values(number).items()
        if json.dumps(value)[1:-1] in model.received
    }
    return {path.name: path.read_bytes() for path in files}, seen


def test_claude_code_edits_files_whose_values_the_provider_never_sees(tmp_path: Path) -> None:
    expected = {name: edited(text).encode() for name, text in map(file_of, range(FILES))}
    assert edit_all(tmp_path / "plain", "") == (expected, set(planted_values(0)))
    assert edit_all(tmp_path / "masked", GUARDRAIL) == (expected, set())
