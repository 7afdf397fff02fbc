"""Shows that each check can fail: builds a `tyr` with deliberate defects, and runs rows against it.

One build has all defects, and the variable TYR_DEFECT turns one of them on. The source is changed
only while it compiles.
"""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import NamedTuple

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
SOURCE = ROOT / "gateway/proxy/src"
BUILD = ["cargo", "build", "--workspace", "--bins", "--test", "binaries", "--locked"]


class Defect(NamedTuple):
    # The value of the rows that show it.
    value: str
    # `code` is inserted into this file, ahead of the text `before`.
    path: str
    before: str
    code: str


DEFECTS = {
    "served": Defect(
        "stream",
        "settlement/guard.rs",
        "let reservation = self.reservation.take();",
        "std::mem::forget(self.reservation.take());",
    ),
    "booked_once": Defect(
        "unary",
        "settlement/guard.rs",
        "let mut details = self.outcome.details.take();",
        "let request_id = self.origin.next(&self.services).record_id;"
        "self.services.recorder.record(UsageRecord { request_id, ..self.record() });",
    ),
    "limits_hold": Defect(
        "strict limit",
        "settlement/guard.rs",
        "let reservation = self.reservation.take();",
        "self.outcome.charge.cost = NanoUsd::ZERO;",
    ),
    "no_forbidden_provider": Defect(
        "parameters",
        "routing/route_lookup.rs",
        "crate::intake::site::keep_usable(",
        'routed.choices[0].model = call.live.policy.model_of("forbidden", "model").unwrap();',
    ),
    "masked": Defect(
        "guardrail",
        "hooks/guardrails.rs",
        "request.model.body = body;",
        "return Ok(Flow::Continue);",
    ),
    "own_response": Defect(
        "cache", "hooks/cache_key.rs", "fields.sort_by_key(", "fields.clear();"
    ),
    "request_id": Defect(
        "tool loop",
        "state/context.rs",
        "round.is_round = true;",
        'Arc::make_mut(&mut round.origin).request_id = "lost".into();',
    ),
    "timeline": Defect(
        "stream",
        "state/timeline.rs",
        "let mut left = duration_ms;",
        "return Vec::new();",
    ),
    "session": Defect(
        "unary",
        "settlement/guard.rs",
        "let Some(session) = &self.origin.session else {",
        "return (None, None);",
    ),
    "feature_applied": Defect(
        "cache", "content/cache.rs", "self.services.cache.entries.insert(", "return;"
    ),
}


def build(destination: Path) -> None:
    originals = {
        defect.path: (SOURCE / defect.path).read_text() for defect in DEFECTS.values()
    }
    try:
        for name, defect in DEFECTS.items():
            path = SOURCE / defect.path
            code = f'if std::env::var("TYR_DEFECT").as_deref() == Ok("{name}") {{ {defect.code} }}'
            path.write_text(
                path.read_text().replace(defect.before, code + defect.before)
            )
        subprocess.run(BUILD, cwd=ROOT, check=True)
        # Moved, so that nothing else runs it.
        shutil.move(
            ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "debug/tyr",
            destination,
        )
    finally:
        for name, text in originals.items():
            (SOURCE / name).write_text(text)


def first_violation(program: Path, check: str) -> str | None:
    variables = {
        "TYR_BIN": str(program),
        "TYR_DEFECT": check,
        "COMBINATIONS_ONLY": f"one node,{DEFECTS[check].value}",
        "COMBINATIONS_PATIENCE": "3",
    }
    command = [
        sys.executable,
        "-m",
        "pytest",
        "-p",
        "no:cacheprovider",
        f"{HERE}/test_combinations.py::test_row",
    ]
    run = subprocess.run(
        command, env=os.environ | variables, capture_output=True, text=True, check=False
    )
    return next(
        (line for line in run.stdout.splitlines() if line.startswith(f"{check}: ")),
        None,
    )


def main() -> int:
    with tempfile.TemporaryDirectory() as folder:
        program = Path(folder) / "tyr"
        build(program)
        found = {check: first_violation(program, check) for check in DEFECTS}
    for check, violation in found.items():
        print(violation or f"{check}: THE DEFECT WAS NOT FOUND")
    return 0 if all(found.values()) else 1


if __name__ == "__main__":
    sys.exit(main())
