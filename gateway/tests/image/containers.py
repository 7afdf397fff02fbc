"""Runs images as containers without an engine.

A container is a process whose root is an image made by buildah, and whose network is joined to that of the test. Both
networks, and all mounts, end with the test.
"""

import ctypes
import json
import shlex
import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[3]
TEST = "172.30.0.1"

Command = Sequence[str | Path]


def run(*command: str | Path) -> str:
    done = subprocess.run(
        [str(word) for word in command],
        check=False,
        capture_output=True,
        text=True,
        timeout=60,
    )
    assert done.returncode == 0, f"{command}\n{done.stdout}{done.stderr}"
    return done.stdout.strip()


def eventually(what: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 30
    while not condition():
        assert time.monotonic() < deadline, f"not within 30 s: {what}"
        time.sleep(0.05)


@contextmanager
def process(command: Command, log: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a program until the block ends."""
    with log.open("wb") as output:
        running = subprocess.Popen(
            [str(word) for word in command],
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
        )
    try:
        yield running
    finally:
        running.send_signal(signal.SIGINT)
        # A program that inherited an ignored SIGINT does not end by it.
        with suppress(subprocess.TimeoutExpired):
            running.wait(timeout=20)
        running.kill()
        running.wait()
        print(f"==> {log.name}", log.read_text()[-3000:], sep="\n")


@dataclass(frozen=True)
class Image:
    """The files of an image, and how it says they run."""

    root: Path
    config: dict[str, Any]


def build(tyr: Path, mock: Path, folder: Path) -> Image:
    """Builds docker/Dockerfile from these programs, without the stage that compiles them."""
    store = [f"--root={folder}/store", f"--runroot={folder}/run"]
    buildah: Command = ["buildah", "--storage-driver=vfs", *store]
    (folder / "empty").mkdir()
    run(ROOT / "docker/image-files", tyr, mock, folder / "files/tyr")
    options = [
        f"--file={ROOT}/docker/Dockerfile",
        f"--build-context=build={folder}/files",
        "--tag=tyr",
    ]
    run(*buildah, "build", "--isolation=chroot", *options, folder / "empty")
    container = run(*buildah, "from", "--pull-never", "tyr")
    about = json.loads(run(*buildah, "inspect", "--type=image", "tyr"))
    return Image(Path(run(*buildah, "mount", container)), about["OCIv1"]["config"])


def enter_network(containers: list[str], others: list[str], hosts: Path) -> None:
    """Moves the test into a network of its own, and joins one for each container to it.

    All of them know the names of the containers. `others` are names of the test itself.
    """
    new_mounts, new_network = 0x00020000, 0x40000000
    assert ctypes.CDLL(None).unshare(new_mounts | new_network) == 0, "this needs root"
    run("mount", "--make-rprivate", "/")
    Path("/run/netns").mkdir(exist_ok=True)
    run("mount", "-t", "tmpfs", "tmpfs", "/run/netns")
    run("ip", "link", "set", "lo", "up")
    run("ip", "link", "add", "bridge", "up", "type", "bridge")
    run("ip", "address", "add", f"{TEST}/24", "dev", "bridge")
    lines = ["127.0.0.1 localhost", f"{TEST} {' '.join(others)}"]
    for number, name in enumerate(containers, 11):
        address = f"172.30.0.{number}"
        lines.append(f"{address} {name}")
        run("ip", "netns", "add", name)
        peer = ["type", "veth", "peer", "name", "eth0", "netns", name]
        run("ip", "link", "add", name, "master", "bridge", "up", *peer)
        inside: Command = ["ip", "-netns", name]
        run(*inside, "link", "set", "lo", "up")
        run(*inside, "link", "set", "eth0", "up")
        run(*inside, "address", "add", f"{address}/24", "dev", "eth0")
        run(*inside, "route", "add", "default", "via", TEST)
    hosts.write_text("\n".join(lines) + "\n")
    run("mount", "--bind", hosts, "/etc/hosts")


def container(
    name: str,
    image: Image,
    volumes: dict[str, Path],
    environment: dict[str, str],
    arguments: list[str] | None = None,
    hostname: str | None = None,
) -> Command:
    """The command that runs an image in the network `name`, with a root that is read-only."""
    steps: list[Command] = [
        ["hostname", hostname or name],
        ["mount", "--bind", image.root, image.root],
    ]
    for target, source in {"/proc": Path("/proc"), **volumes}.items():
        inside = image.root / target.lstrip("/")
        if source.is_dir():
            inside.mkdir(parents=True, exist_ok=True)
        else:
            inside.touch()
        steps.append(["mount", "--bind", source, inside])
    steps.append(["mount", "-o", "remount,bind,ro", image.root])

    config = image.config
    user, group = config["User"].split(":")
    command: Command = [
        *("exec", "env", "--ignore-environment", *config["Env"]),
        *(f"{variable}={value}" for variable, value in environment.items()),
        *("setpriv", "--clear-groups", "--no-new-privs"),
        *("unshare", f"--root={image.root}", f"--wd={config.get('WorkingDir', '/')}"),
        *(f"--setgid={group}", f"--setuid={user}"),
        *(arguments or config["Entrypoint"] + config["Cmd"]),
    ]
    script = " && ".join(shlex.join(map(str, step)) for step in [*steps, command])
    return ["ip", "netns", "exec", name, "unshare", "--uts", "sh", "-c", script]
