"""What `make package` makes, with the debug build as its binary."""

import json
import os
import re
import runpy
import shutil
import subprocess
import tomllib
from collections.abc import Iterator
from pathlib import Path

import pytest
from machines import Machine

ROOT = Path(__file__).resolve().parents[3]


def run(*command: str | Path, cwd: Path = ROOT) -> str:
    done = subprocess.run(
        [str(word) for word in command],
        check=False,
        capture_output=True,
        text=True,
        cwd=cwd,
        timeout=120,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def packages(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("target")
    built = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"), "debug/tyr")
    binary = Path(os.environ.get("TYR_BIN", built)).resolve()
    # Compression takes minutes and changes nothing else.
    deb = ["DPKG_DEB_COMPRESSOR_TYPE=zstd", "DPKG_DEB_COMPRESSOR_LEVEL=1"]
    variables = [f"TYR_BIN={binary}", f"CARGO_TARGET_DIR={folder}", "GZIP=-1", *deb]
    run("env", *variables, "scripts/release/package")
    return folder / "package"


def only(folder: Path, pattern: str) -> Path:
    [found] = folder.glob(pattern)
    return found


def test_checksums_cover_every_file(packages: Path) -> None:
    checked = run("sha256sum", "--check", "SHA256SUMS", cwd=packages)
    assert checked.count(": OK") == len(list(packages.iterdir())) - 1 == 3


def test_the_bill_of_materials_has_the_locked_crates_of_the_binary(
    packages: Path,
) -> None:
    components = json.loads(only(packages, "*.cdx.json").read_text())["components"]
    listed = {(it["name"], it["version"]) for it in components}
    crates = tomllib.loads((ROOT / "Cargo.lock").read_text())["package"]
    assert listed <= {(it["name"], it["version"]) for it in crates if "source" in it}
    names = {name for name, _ in listed}
    assert {"pingora-core", "tonic", "foca", "libc"} <= names
    assert "proptest" not in names


@pytest.fixture(scope="module")
def notices(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("notices")
    run("scripts/release/notices", folder)
    return folder


def test_both_packages_have_the_same_notices_as_another_run(
    packages: Path, notices: Path, tmp_path: Path
) -> None:
    run("tar", "xf", only(packages, "*.tar.gz"), cwd=tmp_path)
    run("dpkg-deb", "--extract", only(packages, "*.deb"), tmp_path)
    for folder in (only(tmp_path, "tyr-*"), tmp_path / "usr/share/doc/tyr"):
        for name in ("THIRD-PARTY-NOTICES.txt", "THIRD-PARTY-NOTICES-rust.html"):
            assert (folder / name).read_bytes() == (notices / name).read_bytes()


def test_the_notices_cover_crates_bundled_libraries_and_data(
    packages: Path, notices: Path
) -> None:
    text = (notices / "THIRD-PARTY-NOTICES.txt").read_text()
    for crate in json.loads(only(packages, "*.cdx.json").read_text())["components"]:
        assert f"\n{crate['name']} {crate['version']} (" in text
    for credit in (
        "Mozilla Public License Version 2.0",  # foca
        "Microsoft Corporation, Daan Leijen",  # mimalloc
        "Meta Platforms, Inc.",  # Zstandard
        "Jean-loup Gailly and Mark Adler",  # zlib-ng
        "LICENSE-BoringSSL",
        "SQLite is in the public domain",
        "Berri AI",  # the price list
        "OpenAI, Shantanu Jain",  # the vocabularies
        "Azure/AzurePublicDataset",
        "kvcache-ai/Mooncake",
    ):
        assert credit in text
    texts = [it.partition("-" * 80)[2] for it in text.split(f"\n{'=' * 80}\n")]
    assert len(texts) == len(set(texts))


def test_a_crate_without_a_licence_text_is_an_error(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    script = runpy.run_path(str(ROOT / "scripts/release/notices"))
    monkeypatch.setitem(script["EXTRA"], "crates", {})
    monkeypatch.setattr("sys.argv", ["notices", str(tmp_path)])
    with pytest.raises(SystemExit, match="ships no licence file"):
        script["main"]()
    assert list(tmp_path.iterdir()) == []


def test_the_debian_package_depends_on_the_glibc_of_its_symbols(
    packages: Path, tmp_path: Path
) -> None:
    package = only(packages, "*.deb")
    run("dpkg-deb", "--extract", package, tmp_path)
    tyr, mock = tmp_path / "usr/bin/tyr", tmp_path / "usr/bin/mock-llm"
    symbols = run("objdump", "--dynamic-syms", tyr, mock)
    minor = max(int(it) for it in re.findall(r"GLIBC_2\.(\d+)", symbols))
    assert f"libc6 (>= 2.{minor})" in run("dpkg-deb", "--field", package, "Depends")

    variables = [f"TYR_BIN={tyr}", f"CARGO_TARGET_DIR={tmp_path}", "OLDEST_GLIBC=2.17"]
    with pytest.raises(AssertionError, match=f"the programs need glibc 2.{minor}"):
        run("env", *variables, "scripts/release/package")


def test_the_manual_names_the_glibc_that_releases_check() -> None:
    workflow = (ROOT / ".github/workflows/release.yml").read_text()
    [oldest] = re.findall(r'OLDEST_GLIBC: "(.+)"', workflow)
    assert f"glibc {oldest}" in (ROOT / "docs/deployment.md").read_text()


def test_the_tarball_runs(packages: Path, tmp_path: Path) -> None:
    run("tar", "xf", only(packages, "*.tar.gz"), cwd=tmp_path)
    tyr = only(tmp_path, "tyr-*/tyr")
    sample = tyr.with_name("conf") / "quickstart.yaml"
    assert run(tyr, "check", "--conf", sample) == ""
    assert run(tyr.with_name("mock-llm"), "--version").startswith("mock-llm ")
    assert "smoke" in run("k6", "inspect", tyr.with_name("k6") / "smoke.js")


def test_the_debian_package_has_a_service_and_keeps_changed_files(
    packages: Path, tmp_path: Path
) -> None:
    package = only(packages, "*.deb")
    run("dpkg-deb", "--raw-extract", package, tmp_path)
    binary = tmp_path / "usr/bin/tyr"
    version = run(binary, "--version").split()[1]
    assert version in run(binary.with_name("mock-llm"), "--version")
    assert run("dpkg-deb", "--field", package, "Version").strip() == version
    assert run(binary, "check", "--conf", tmp_path / "etc/tyr/tyr.yaml") == ""
    for path in (tmp_path / "DEBIAN/conffiles").read_text().split():
        assert (tmp_path / path.lstrip("/")).is_file(), path
    assert (tmp_path / "etc/tyr/environment").stat().st_mode & 0o777 == 0o600
    for script in ("postinst", "prerm"):
        run("sh", "-n", tmp_path / "DEBIAN" / script)


@pytest.mark.skipif(
    shutil.which("systemd-analyze") is None, reason="this machine has no systemd"
)
def test_systemd_accepts_the_unit(packages: Path, tmp_path: Path) -> None:
    run("dpkg-deb", "--raw-extract", only(packages, "*.deb"), tmp_path)
    unit = tmp_path / "usr/lib/systemd/system/tyr.service"
    text = unit.read_text().replace("/usr/bin/tyr", f"{tmp_path}/usr/bin/tyr")
    unit.write_text(text.replace("User=tyr", "User=root"))
    done = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", unit],
        check=False,
        capture_output=True,
        text=True,
        timeout=60,
    )
    complaints = [line for line in done.stderr.splitlines() if "tyr.service" in line]
    assert complaints == []


# Installations


@pytest.fixture
def machine(packages: Path, tmp_path: Path) -> Iterator[Machine]:
    """Has the package as old.deb, and as new.deb a later version with another sample configuration."""
    old = only(packages, "*.deb")
    (tmp_path / "old.deb").hardlink_to(old)
    files = tmp_path / "files"
    run("dpkg-deb", "--raw-extract", old, files)
    control = files / "DEBIAN/control"
    control.write_text(re.sub(r"(?m)^(Version: .*)", r"\1+new", control.read_text()))
    with (files / "etc/tyr/tyr.yaml").open("a") as sample:
        sample.write("# new\n")
    run("dpkg-deb", "--build", "-Zzstd", "-z1", files, tmp_path / "new.deb")
    shutil.rmtree(files)
    machine = Machine("tyr", tmp_path)
    yield machine
    machine.end()


CONFIGURATION = """version: 1
server: {shutdown_delay: 0s}
providers:
  - {name: openai, kind: openai, base_url: https://api.openai.com/v1, keys: [{name: main, value: env.OPENAI_API_KEY}]}
"""


def test_the_debian_package_is_installed_upgraded_and_removed(machine: Machine) -> None:
    machine.run("dpkg --install old.deb")
    modes = {
        "/usr/bin/tyr": "755 root root",
        "/usr/lib/systemd/system/tyr.service": "644 root root",
        "/etc/tyr": "755 root root",
        "/etc/tyr/tyr.yaml": "644 root root",
        "/etc/tyr/environment": "600 root root",
    }
    for path, mode in modes.items():
        assert machine.run(f"stat --format '%a %U %G' {path}") == mode, path
    user = machine.run("getent passwd tyr").split(":")
    assert user[5:] == ["/var/lib/tyr", "/usr/sbin/nologin"]
    # It has no configuration yet.
    assert machine.attempt("systemctl is-enabled tyr").stdout == "disabled\n"
    assert machine.attempt("systemctl is-active tyr").stdout == "inactive\n"

    machine.run(f"cat >/etc/tyr/tyr.yaml <<'END'\n{CONFIGURATION}END")
    machine.run("echo OPENAI_API_KEY=key >>/etc/tyr/environment")
    machine.run("systemctl enable --now tyr")
    ready = "curl --silent --fail http://127.0.0.1:9090/readyz"
    machine.run(ready)
    process = "/proc/$(systemctl show --property MainPID --value tyr)"
    assert machine.run(f"stat --format %U {process}") == "tyr"
    assert machine.run("stat --format '%a %U %G' /var/lib/tyr") == "700 tyr tyr"
    data = machine.run("ls /var/lib/tyr")
    assert data

    before = machine.run("systemctl show --property MainPID tyr")
    machine.run("dpkg --force-confold --install new.deb")
    machine.run(ready)
    assert machine.run("systemctl show --property MainPID tyr") != before
    assert machine.run("cat /etc/tyr/tyr.yaml") == CONFIGURATION.strip()
    assert machine.run("stat --format %a /etc/tyr/environment") == "600"

    machine.run("dpkg --remove tyr")
    assert machine.attempt("systemctl is-active tyr").stdout == "inactive\n"
    assert machine.attempt("ls /usr/bin/tyr").returncode != 0
    assert machine.run("cat /etc/tyr/tyr.yaml") == CONFIGURATION.strip()
    machine.run("dpkg --purge tyr")
    assert machine.attempt("ls /etc/tyr").returncode != 0
    assert machine.run("ls /var/lib/tyr") == data
