"""The command reference, from the output of `--help`."""

import re
import subprocess
from collections.abc import Iterator

from page import TYR


def command(*words: str) -> Iterator[str]:
    text = subprocess.check_output(
        ["tyr", *words, "--help"], executable=TYR, env={}, text=True
    )
    if words:
        yield f"#{'#' * len(words)} tyr {' '.join(words)}"
    yield "\n".join(["```text", *map(str.rstrip, text.splitlines()), "```"])
    listed = text.partition("\nCommands:\n")[2].partition("\n\n")[0]
    for name in re.findall(r"^  (\S+)", listed, re.MULTILINE):
        if name != "help":
            yield from command(*words, name)


def page() -> Iterator[str]:
    yield "# Command reference"
    yield "[Command line](../cli.md) has examples."
    yield from command()
