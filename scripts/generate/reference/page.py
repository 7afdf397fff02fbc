"""The inputs of the pages, and their Markdown."""

import os
from collections.abc import Iterable
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[3]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))
TYR = Path(os.environ.get("TYR_BIN", TARGET / "debug/tyr")).resolve()

Json = dict[str, Any]


def code(*values: object) -> str:
    return ", ".join(f"`{value}`" for value in values if value is not None)


def table(columns: list[str], rows: Iterable[Iterable[str]]) -> str:
    """Returns nothing for a table without rows."""

    def line(cells: Iterable[str]) -> str:
        escaped = (" ".join(cell.split()).replace("|", "\\|") for cell in cells)
        return f"| {' | '.join(escaped)} |"

    body = list(map(line, rows))
    head = [line(columns), "|" + "---|" * len(columns)]
    return "\n".join(head + body) if body else ""
