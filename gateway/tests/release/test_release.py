"""The steps of scripts/release/publish, against a real registry. A key stands in for the identity of keyless signatures."""

import json
import os
import subprocess
import tomllib
from pathlib import Path

import pytest
from programs import ROOT, Program, binary, get

REGISTRY = "127.0.0.1:5000"
VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"][
    "version"
]
RELEASE = ROOT / "scripts/release/publish"


def sh(command: str, succeeds: bool = True) -> str:
    done = subprocess.run(
        command, shell=True, check=False, capture_output=True, text=True, timeout=300
    )
    assert (done.returncode == 0) == succeeds, done.stdout + done.stderr
    return done.stdout if succeeds else done.stderr


def start_registry(folder: Path) -> None:
    assert os.getpid() == 1, "run it in: unshare --net --mount-proc --pid --fork"
    sh("ip link set lo up")
    sh(
        "openssl req -x509 -newkey rsa -nodes -subj /CN=registry -addext subjectAltName=IP:127.0.0.1 -keyout key -out cert"
    )
    http = {"addr": REGISTRY, "tls": {"certificate": "cert", "key": "key"}}
    storage = {"filesystem": {"rootdirectory": f"{folder}/registry"}}
    Path("registry.json").write_text(
        json.dumps({"version": 0.1, "http": http, "storage": storage})
    )
    server = Program(
        folder,
        ROOT / ".cache/registry/usr/bin/docker-registry",
        "serve",
        "registry.json",
    )
    server.await_ready(lambda: get(f"https://{REGISTRY}/v2/"))


def test_a_tag_of_another_version_is_refused() -> None:
    assert f"has version {VERSION}" in sh(f"{RELEASE} check v99.0.0", succeeds=False)


def test_a_release_can_be_pulled_and_verified(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in {
        "TYR_BIN": binary("TYR_BIN", "tyr"),
        "CARGO_TARGET_DIR": tmp_path,
        "SSL_CERT_FILE": tmp_path / "cert",
        "COSIGN_PASSWORD": "",
        "DPKG_DEB_COMPRESSOR_TYPE": "none",
        "GZIP": "-1",
    }.items():
        monkeypatch.setenv(name, str(value))
    monkeypatch.chdir(tmp_path)
    start_registry(tmp_path)
    buildah = (
        f"buildah --storage-driver=vfs --root={tmp_path}/store --runroot={tmp_path}/run"
    )
    # An empty image takes the place of the one from the other runner.
    sh(f"{ROOT}/scripts/release/package && {RELEASE} image")
    sh(f"{buildah} from --name other scratch && {buildah} config --arch riscv64 other")
    sh(f"{buildah} commit other oci-archive:package/tyr-other.oci.tar")
    sh(f"{RELEASE} push {REGISTRY}/Acme")
    sh(
        "cosign generate-key-pair && cosign signing-config create --out offline.json && cosign trusted-root create --out root.json"
    )
    sh(
        f"{RELEASE} sign --key $PWD/cosign.key --signing-config $PWD/offline.json --trusted-root $PWD/root.json"
    )

    image, chart = f"{REGISTRY}/acme/tyr:{VERSION}", f"{REGISTRY}/acme/charts/tyr"
    assert len(json.loads(sh(f"{buildah} manifest inspect {image}"))["manifests"]) == 2
    root = sh(f"{buildah} mount $({buildah} from {image})").strip()
    assert sh(f"chroot {root} /usr/bin/tyr --version").split()[:2] == ["tyr", VERSION]
    assert f'image: "{image}"' in sh(
        f"helm template tyr oci://{chart} --version {VERSION}"
    )

    trust = "--key cosign.pub --trusted-root root.json --insecure-ignore-tlog"
    sh(f"cosign verify {trust} {image} {chart}:{VERSION}")
    sh(
        f"cosign verify-blob {trust} --bundle package/SHA256SUMS.sigstore.json package/SHA256SUMS"
    )
    checked = sh("cd package && sha256sum --check SHA256SUMS")
    assert checked.count(": OK") == len(os.listdir("package")) - 2
    sh("rm -r package registry store")
