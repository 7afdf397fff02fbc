"""The proxies that Tyr is compared with, and wrk, which loads them."""

import dataclasses
import json
import os
import pathlib
import re
import shutil
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Sequence

import harness
import shapes

NGINX = """
worker_processes 1; daemon off; pid {folder}/nginx-{port}.pid; error_log stderr warn; {user}
worker_rlimit_nofile 65536;
events {{ worker_connections 32768; }}
http {{
  access_log off; client_body_temp_path {folder}/body; proxy_temp_path {folder}/proxy;
  fastcgi_temp_path {folder}/f; uwsgi_temp_path {folder}/u; scgi_temp_path {folder}/s;
  client_max_body_size 0; client_body_buffer_size 5m; keepalive_requests 100000000;
  {server}
}}
"""

NGINX_PROXY = """
  upstream mock {{ server {address}; keepalive 16384; keepalive_requests 100000000; }}
  server {{
    listen 127.0.0.1:{listen} backlog=4096;
    location / {{
      proxy_pass {scheme}://mock; proxy_http_version 1.1; proxy_set_header Connection "";
      proxy_ssl_protocols TLSv1.3; proxy_buffering {buffering}; proxy_buffer_size 16k; proxy_buffers 8 16k;
    }}
  }}
"""

HAPROXY = """
global
  nbthread 1
  maxconn 4096
defaults
  mode http
  http-reuse always
  timeout connect 5s
  timeout client 60s
  timeout server 60s
frontend load
  bind 127.0.0.1:{listen}
  default_backend mock
backend mock
  server mock {address} {tls}
"""

LITELLM = """
model_list:
  - model_name: {claude}
    litellm_params: {{model: anthropic/{claude}, api_base: "{upstream}", api_key: sk-upstream}}
  - model_name: {gpt}
    litellm_params: {{model: hosted_vllm/{gpt}, api_base: "{upstream}/v1", api_key: sk-upstream}}
general_settings: {settings}
"""

# Its own virtual keys need Prisma's engine, which is in no package registry.
LITELLM_AUTH = """
from litellm.proxy._types import UserAPIKeyAuth

async def auth(request, api_key):
    return UserAPIKeyAuth(api_key=api_key, max_budget={budgets}[api_key])
"""
SMALL_KEY = "sk-with-a-small-budget"


class Invalid(Exception):
    """A measurement that must not become a figure."""


@dataclasses.dataclass
class Target:
    """A proxy that runs."""

    process: harness.Process
    port: int
    # The processes whose CPU time counts.
    pids: Sequence[int]
    # The admin port, if it is Tyr.
    admin: int | None = None

    def cpu_seconds(self) -> float:
        return sum(self.process.cpu_seconds(pid) for pid in self.pids)

    def cpu_seconds_at_rest(self) -> float:
        """The same when its work has ended, or after ten seconds."""
        for _ in range(100):
            before = self.cpu_seconds()
            time.sleep(0.1)
            if self.cpu_seconds() - before < 0.025:
                break
        return self.cpu_seconds()


@dataclasses.dataclass
class Load:
    """What wrk has measured; latencies in milliseconds."""

    count: int
    rps: float
    p50: float
    p99: float


def install(no_install: bool) -> None:
    """Installs the programs of the benchmarks from the distribution if they are missing."""
    packages = {
        "nginx": "nginx-light",
        "haproxy": "haproxy",
        "wrk": "wrk",
        "openssl": "openssl",
    }
    missing = [package for program, package in packages.items() if not _path(program)]
    if not missing:
        return
    if no_install:
        raise harness.Missing(f"not installed: {', '.join(missing)}")
    sudo = [] if os.geteuid() == 0 else ["sudo"]
    env = {**os.environ, "DEBIAN_FRONTEND": "noninteractive"}
    for command in (
        ["apt-get", "update", "-q"],
        ["apt-get", "install", "-y", "-q", *missing],
    ):
        subprocess.run(
            [*sudo, *command],
            check=True,
            env=env,
            timeout=300,
            stdout=subprocess.DEVNULL,
        )


def _path(program: str) -> str | None:
    return shutil.which(program) or shutil.which(program, path="/usr/sbin:/sbin")


def find(program: str) -> str:
    found = _path(program)
    if not found:
        raise harness.Missing(f"not installed: {program}")
    return found


def run_nginx(
    processes: harness.Processes, name: str, server: str, port: int
) -> Target:
    folder = pathlib.Path(processes.folder)
    conf = folder / f"nginx-{port}.conf"
    user = "user root;" if os.geteuid() == 0 else ""
    conf.write_text(NGINX.format(folder=folder, user=user, server=server, port=port))
    command = [find("nginx"), "-c", conf, "-p", folder]
    process = processes.start(name, command, port, "/v1/models")
    return Target(process, port, process.children())


def start_nginx(
    processes: harness.Processes, upstream: int | str, streams: bool
) -> Target:
    port, buffering = harness.free_port(), "off" if streams else "on"
    scheme, address = harness.origin(upstream).split("://")
    server = NGINX_PROXY.format(
        scheme=scheme, address=address, listen=port, buffering=buffering
    )
    return run_nginx(processes, "nginx", server, port)


def start_haproxy(processes: harness.Processes, upstream: int | str) -> Target:
    port = harness.free_port()
    conf = pathlib.Path(processes.folder) / f"haproxy-{port}.conf"
    scheme, address = harness.origin(upstream).split("://")
    tls = "ssl ca-file ca.pem alpn h2,http/1.1" if scheme == "https" else ""
    conf.write_text(HAPROXY.format(listen=port, address=address, tls=tls))
    command = [find("haproxy"), "-db", "-f", conf]
    process = processes.start("haproxy", command, port, "/v1/models")
    return Target(process, port, [process.pid])


def start_pingora(
    processes: harness.Processes, profile: str, upstream: str, has_http2: bool
) -> Target:
    port, program = harness.free_port(), harness.binary("pingora-noop", profile)
    scheme, address = upstream.split("://")
    command = [program, f"127.0.0.1:{port}", address]
    if scheme == "https":
        command.append("h2" if has_http2 else "h1")
    process = processes.start("pingora-noop", command, port, "/v1/models")
    return Target(process, port, [process.pid])


def start_tyr(
    processes: harness.Processes, profile: str, upstream: int | str, more: str = ""
) -> Target:
    admin = harness.free_port()
    process, port = harness.start_tyr(
        processes, profile, upstream, threads=1, more=more, admin=admin
    )
    return Target(process, port, [process.pid], admin)


def _litellm(no_install: bool) -> str:
    """The program; installs it if it is missing."""
    venv = harness.ROOT / ".cache/litellm"
    known = os.environ.get("LITELLM_BIN") or shutil.which("litellm")
    program = pathlib.Path(known or venv / "bin/litellm")
    if program.exists():
        return str(program)
    if no_install:
        raise harness.Missing("not installed")
    print("installing LiteLLM", file=sys.stderr)
    # A mirror may lack the exact version of the enterprise features, which are not used.
    overrides = venv / "overrides.txt"
    install: list[str | pathlib.Path] = [venv / "bin/uv", "pip", "install", "--quiet"]
    install += ["--python", venv, "--override", overrides]
    # Earlier versions have no Rust path.
    install += ["litellm[proxy]>=1.113.5", "litellm-proxy"]
    try:
        subprocess.run([sys.executable, "-m", "venv", venv], check=True, timeout=60)
        overrides.write_text("litellm-enterprise\n")
        subprocess.run(
            [venv / "bin/pip", "install", "-q", "uv"], check=True, timeout=300
        )
        env = {**os.environ, "RUST_LOG": "error"}
        subprocess.run(install, check=True, timeout=240, env=env)
    except subprocess.SubprocessError as problem:
        shutil.rmtree(venv, ignore_errors=True)
        raise harness.Missing(f"cannot be installed: {problem}") from problem
    return str(program)


def start_litellm(
    processes: harness.Processes,
    upstream: int | str,
    no_install: bool,
    has_budget: bool,
) -> Target:
    """Its Rust path serves `/v1/messages` only, and passes keys with a budget to Python."""
    program, port = _litellm(no_install), harness.free_port()
    name = "litellm-budget" if has_budget else "litellm"
    conf, key = pathlib.Path(processes.folder) / f"{name}.yaml", harness.KEYS["load"]
    settings: dict[str, object] = {"master_key": key}
    if has_budget:
        auth = LITELLM_AUTH.format(budgets={key: 1e9, SMALL_KEY: 1e-6})
        conf.with_name("budgets.py").write_text(auth)
        settings = {
            "master_key": f"{key}-master",
            "custom_auth": "budgets.auth",
            "custom_auth_run_common_checks": True,
        }
    conf.write_text(
        LITELLM.format(
            claude=shapes.CLAUDE,
            gpt=shapes.GPT,
            upstream=harness.origin(upstream),
            settings=json.dumps(settings),
        )
    )
    command = [program, "--config", conf, "--host", "127.0.0.1", "--port", port]
    env = {"LITELLM_RUST_FIRST": "true", "LITELLM_LOCAL_MODEL_COST_MAP": "true"}
    process = processes.start(
        name, command, port, "/health/liveliness", env, seconds=180
    )
    if has_budget and not any(_is_over_budget(port, shapes.CLAUDE) for _ in range(20)):
        raise Invalid("LiteLLM does not enforce the budget")
    # A supervisor, the proxy in Python and the gateway in Rust.
    return Target(process, port, [process.pid, *process.children()])


def _is_over_budget(port: int, model: str) -> bool:
    """Sends a request with the key whose budget is too small for two."""
    messages = [{"role": "user", "content": "hi"}]
    body = json.dumps({"model": model, "max_tokens": 20, "messages": messages})
    headers = {"content-type": "application/json", "x-api-key": SMALL_KEY}
    url = f"http://127.0.0.1:{port}/v1/messages"
    try:
        request = urllib.request.Request(url, body.encode(), headers)
        with urllib.request.urlopen(request, timeout=60):
            return False
    except urllib.error.HTTPError as refusal:
        return b"Budget has been exceeded" in refusal.read()


def wrk(
    url: str, script: pathlib.Path, connections: int, seconds: int, timeout: int = 2
) -> Load:
    """Sends requests without a pause. A failed one makes the measurement invalid."""
    command = [find("wrk"), "-t1", f"-c{connections}", f"-d{seconds}s"]
    command += ["--latency", "--timeout", f"{timeout}s", "-s", str(script), url]
    done = subprocess.run(
        command, capture_output=True, text=True, check=True, timeout=seconds + 60
    )
    text = done.stdout
    if "Non-2xx" in text or "Socket errors" in text:
        raise Invalid("failed requests:\n" + text)
    latency = {
        share: _milliseconds(value)
        for share, value in re.findall(r"^\s+(\d+)%\s+(\S+)\s*$", text, re.MULTILINE)
    }
    (count,) = re.findall(r"(\d+) requests in", text)
    if not {"50", "99"} <= set(latency):
        raise Invalid("wrk tells no latencies:\n" + text)
    return Load(int(count), int(count) / seconds, latency["50"], latency["99"])


def _milliseconds(text: str) -> float:
    found = re.fullmatch(r"([\d.]+)(us|ms|s|m)", text)
    if not found:
        raise Invalid(f"not a time: {text}")
    factor = {"us": 0.001, "ms": 1, "s": 1000, "m": 60000}[found[2]]
    return float(found[1]) * factor
