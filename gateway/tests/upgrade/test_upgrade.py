"""Three nodes under load are upgraded as the manual says: no request fails, and no stream is cut."""

import json
import os
import re
import runpy
import subprocess
import sys
from pathlib import Path

from programs import ROOT, binary

HERE = Path(__file__).resolve().parent


def run(*command: str | Path, **variables: str) -> None:
    done = subprocess.run(
        command,
        check=False,
        cwd=ROOT,
        env={**os.environ, **variables},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=150,
    )
    assert done.returncode == 0, done.stdout + done.stderr


def run_apart(program: str, folder: Path) -> None:
    """Runs a program of this folder with a network and processes of its own."""
    apart = ["unshare", "--net", "--mount-proc", "--pid", "--fork", "--kill-child"]
    run(*apart, sys.executable, HERE / program, folder)


def build_packages(folder: Path) -> None:
    """Builds old.deb, and the same files as a later version."""
    run(
        "scripts/release/package",
        TYR_BIN=str(binary("TYR_BIN", "tyr")),
        CARGO_TARGET_DIR=str(folder),
        # Compression takes minutes and changes nothing else.
        GZIP="-1",
        DPKG_DEB_COMPRESSOR_TYPE="zstd",
        DPKG_DEB_COMPRESSOR_LEVEL="1",
    )
    [package] = (folder / "package").glob("*.deb")
    package.rename(folder / "old.deb")
    files = folder / "files"
    run("dpkg-deb", "--raw-extract", folder / "old.deb", files)
    control = files / "DEBIAN/control"
    control.write_text(re.sub(r"(?m)^(Version: .*)", r"\1+new", control.read_text()))
    run("dpkg-deb", "--build", "-Zzstd", "-z1", files, folder / "tyr_new.deb")


def test_machines_with_systemd(tmp_path: Path) -> None:
    build_packages(tmp_path)
    run_apart("systemd_nodes.py", tmp_path)


def test_defaults_leave_time_to_drain() -> None:
    schema = json.loads((ROOT / "conf/tyr.schema.json").read_text())
    times = {"shutdown_delay": "10s", "drain_grace": "60s"}
    # These defaults depend on the platform, so only the descriptions state them.
    for name, default in times.items():
        description = schema["$defs"]["Server"]["properties"][name]["description"]
        assert f"default: `{default}`" in description.lower()

    unit = (ROOT / "conf/tyr.service").read_text()
    assert "\nTimeoutStopSec=90\n" in unit

    chart = runpy.run_path(str(ROOT / "gateway/tests/helm/test_chart.py"))
    objects = chart["rendered"]({})
    assert objects["Pod"]["spec"]["terminationGracePeriodSeconds"] == 90
    assert times.items() <= objects["Configuration"]["server"].items()
