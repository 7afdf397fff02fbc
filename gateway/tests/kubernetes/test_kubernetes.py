"""The chart on a real control plane. Nodes run from the image, with the permissions of the chart's service account.

`TYR_PREVIOUS_BIN` is the version to upgrade from; by default, the same one.
"""

import itertools
import json
import os
import re
import subprocess
import tempfile
import textwrap
from collections.abc import Iterator
from http.client import HTTPConnection
from pathlib import Path

import containers
import fleet
import pytest
import yaml
from control_plane import ISSUER, ControlPlane, sh
from kubelet import Kubelet
from programs import ROOT, Program, binary, eventually, free_port, get

CHART = ROOT / "docker/helm/tyr"
BIFROST = (
    f"{CHART} -f {Path(__file__).with_name('bifrost-values.yaml')}"
    " --set tyr.cluster.existingSecret=tyr-cluster"
)
# A new StatefulSet has the region of these values in its name.
WORKLOADS = {"StatefulSet": "statefulset/tyr-us-east-1", "Deployment": "deployment/tyr"}
PSQL = f"psql -h {fleet.GATEWAY} -U postgres"
NUMBERS = itertools.count()


@pytest.fixture(scope="session")
def kubelet() -> Iterator[Kubelet]:
    assert os.getpid() == 1, "run it in: unshare --net --mount-proc --pid --fork"
    fleet.start_servers()
    sh(f"""
        cd /run/postgres/data
        openssl req -x509 -newkey rsa -nodes -subj /CN=postgres -keyout server.key -out server.crt
        chown postgres server.*
        {PSQL} -c 'CREATE USER tyr' -c 'ALTER SYSTEM SET ssl = on' -c 'SELECT pg_reload_conf()'""")
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as path:
        folder, mock = Path(path), binary("MOCK_BIN", "mock-llm")
        current = previous = containers.build(binary("TYR_BIN", "tyr"), mock, folder)
        if program := os.environ.get("TYR_PREVIOUS_BIN"):
            previous = containers.build(
                Path(program), mock, Path(tempfile.mkdtemp(dir=folder))
            )
        yield Kubelet(ControlPlane(folder), (current, previous), folder)


@pytest.fixture(autouse=True)
def namespace(
    kubelet: Kubelet, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[None]:
    """An empty database, and a namespace with the secrets of bifrost-values.yaml."""
    monkeypatch.chdir(tmp_path)
    kubelet.namespace = name = f"test-{next(NUMBERS)}"
    sh(f"""
        {PSQL} -c 'DROP DATABASE tyr (FORCE)' -c 'CREATE DATABASE tyr OWNER tyr'
        kubectl create namespace {name}
        kubectl label namespace {name} pod-security.kubernetes.io/enforce=restricted
        kubectl config set-context test --namespace {name}
        kubectl create secret generic postgres-credentials --from-literal=password=any
        kubectl create secret generic tyr-cluster --from-literal=cluster-secret=$(openssl rand -hex 32)
        kubectl create secret generic tyr-encryption --from-literal=encryption-key=$(openssl rand -hex 32)""")
    yield
    pods = kubelet.of("tyr") + kubelet.of("tyr-check")
    kubelet.namespace = "default"
    for pod in pods:
        print(
            f"==> {pod.name}",
            *[it for it in pod.log().splitlines() if "tyr::access" not in it][-12:],
            sep="\n",
        )
        pod.process.wait(30)
    sh("helm uninstall tyr --ignore-not-found")


def await_cluster(kubelet: Kubelet, count: int) -> None:
    def is_complete() -> bool:
        metrics = [
            get(f"http://{it.address}:9091/metrics") or ""
            for it in kubelet.ready_nodes()
        ]
        return [
            f'tyr_cluster_members{{state="up"}} {count}\n' in it for it in metrics
        ] == [True] * count

    eventually(f"a cluster of {count} nodes", is_complete, 90)


def blocks(page: str, heading: str, language: str = "sh") -> list[str]:
    section = (
        (ROOT / "docs" / page)
        .read_text()
        .partition(f"# {heading}\n")[2]
        .partition("\n#")[0]
    )
    found = re.findall(rf"(?s)```{language}\n(.*?) *```", section)
    return [textwrap.dedent(it) for it in found]


@pytest.mark.parametrize("kind", ["StatefulSet", "Deployment"])
def test_no_request_is_lost_in_an_upgrade_a_rollback_or_scaling(
    kubelet: Kubelet, kind: str
) -> None:
    # Without a namespace and a selector, the API server is the only way to find the other nodes.
    discovery = {"k8sNamespace": "", "k8sLabelSelector": ""}
    tyr = {"config": fleet.ENTITIES, "cluster": {"discovery": discovery}}
    Path("values.json").write_text(
        json.dumps({"kind": kind, "shutdownDelaySeconds": 2, "tyr": tyr})
    )
    chart = f"tyr {BIFROST} -f values.json"
    sh(f"helm install {chart} --set image.tag=previous --wait")
    assert "peers" not in sh("kubectl get configmap tyr -o yaml")
    await_cluster(kubelet, 3)
    turn = itertools.count()

    def connect() -> HTTPConnection:
        ready = kubelet.ready_nodes()
        return HTTPConnection(ready[next(turn) % len(ready)].address, 8080, timeout=30)

    clients = [fleet.Client(connect, keep=keep) for keep in (True, False)]
    clients += [fleet.Client(connect, stream=3, keep=False) for _ in range(3)]
    scale = f"upgrade {chart} --set image.tag=previous,replicaCount="
    try:
        for step, count in [
            (f"upgrade {chart}", 3),
            ("rollback tyr", 3),
            (f"{scale}4", 4),
            (f"{scale}2", 2),
        ]:
            sh(f"helm {step}; kubectl rollout status {WORKLOADS[kind]}")
            await_cluster(kubelet, count)
    finally:
        for client in clients:
            client.last.set()
    served = sum(client.finish() for client in clients)
    print(f"{served} requests were served")
    assert served > 100
    assert len(kubelet.of("tyr")) == 10
    assert bool(sh("kubectl get persistentvolumeclaims -o name")) == (
        kind == "StatefulSet"
    )
    query = f"{PSQL} -At tyr -c 'SELECT count(*) FROM usage_record WHERE status = 200'"
    eventually("every request has its record", lambda: int(sh(query)) == served)


def test_the_values_of_bifrost_give_one_cluster_in_any_namespace(
    kubelet: Kubelet,
) -> None:
    assert "k8sNamespace is default" in sh(f"helm install tyr {BIFROST} --wait")
    await_cluster(kubelet, 3)
    node = kubelet.ready_nodes()[0]
    readyz = f"http://{node.address}:9091/readyz"
    eventually(
        "the node reports it", lambda: '"degraded":["discovery"]' in (get(readyz) or "")
    )
    assert "discovery does not return this node" in node.log()


def test_the_hook_stops_a_configuration_with_which_no_pod_would_start(
    kubelet: Kubelet,
) -> None:
    forgetful = json.dumps({"tyr": {"config": fleet.ENTITIES}}).replace(
        '"any"', '"env.FORGOTTEN"'
    )
    Path("values.json").write_text(forgetful)
    assert "tyr-check" in sh(f"helm install tyr {CHART} -f values.json", succeeds=False)
    assert kubelet.of("tyr") == []
    sh(f"helm upgrade tyr {CHART} --reset-values --wait")
    assert "tyr-check" in sh(f"helm upgrade tyr {CHART} -f values.json", succeeds=False)
    assert ["FORGOTTEN" in it.log() for it in kubelet.of("tyr-check")] == [True, True]
    assert "FORGOTTEN" not in sh("kubectl get configmap tyr -o yaml")
    assert len(kubelet.ready_nodes()) == 1


@pytest.mark.parametrize("server_side", ["true", "false"])
@pytest.mark.parametrize("is_switched", [False, True])
def test_autoscaling_keeps_the_running_nodes(
    kubelet: Kubelet, server_side: str, is_switched: bool
) -> None:
    kubelet.namespace = "default"  # no pod needs to run
    options = f"tyr {BIFROST} --server-side={server_side} --set replicaCount=4"
    scaled = f"{options} --set autoscaling.enabled=true"

    def replicas_after(command: str) -> int:
        return int(
            sh(
                f"{command} >&2; kubectl get {WORKLOADS['StatefulSet']} -o jsonpath={{.spec.replicas}}"
            )
        )

    if is_switched:
        sh(f"helm install {options}")
        assert [replicas_after(f"helm upgrade {scaled}") for _ in range(2)] == [4, 4]
    else:
        sh(f"helm install {scaled}")
        eventually("the autoscaler acts", lambda: replicas_after("true") == 3)
    sh(f"kubectl scale {WORKLOADS['StatefulSet']} --replicas 5")
    for tag in "ab":
        assert replicas_after(f"helm upgrade {scaled} --set image.tag={tag}") == 5
    assert replicas_after("helm rollback tyr") == 5
    assert (
        replicas_after(
            "helm rollback tyr 1"
            + " --force-conflicts" * (is_switched and server_side == "true")
        )
        == 5 - is_switched
    )


def test_the_manual_leads_from_an_installation_to_a_rehearsed_outage(
    kubelet: Kubelet,
) -> None:
    kubelet.namespace = "tyr"
    for name in ("docker", "loadtest"):
        Path(name).symlink_to(ROOT / name)
    secrets, values, install, *_ = blocks("kubernetes.md", "Install")
    # The certificate of this Postgres is self-signed.
    sh(
        secrets
        + values.replace("postgres.example,", "postgres.example, sslMode: require,")
        + install
    )
    prepare, load, outage, recovery = blocks("load-testing.md", "On Kubernetes")
    sh(prepare)
    eventually(
        "the reload",
        lambda: all("configuration loaded" in it.log() for it in kubelet.of("tyr")),
    )
    await_cluster(kubelet, 3)
    nodes = ",".join(f"http://{it.address}:8080" for it in kubelet.ready_nodes())
    load = load.replace("https://llm.example", nodes).replace(
        "SECONDS=300", "SECONDS=20 -e MAX_UNSERVED_PERCENT=15"
    )
    variables = {
        **os.environ,
        "K6_NO_USAGE_REPORT": "true",
        "K6_QUIET": "true",
        "MAX_OVERHEAD_MS": "1000",
    }
    with subprocess.Popen(
        ["bash", "-c", load], env=variables, stdout=subprocess.PIPE, text=True
    ) as k6:
        first, second = (kubelet.of(f"tyr-mock-{it}")[-1] for it in "ab")

        def tokens(address: str) -> int:
            return int(
                json.loads(get(f"http://{address}:9001/mock/stats") or "{}")["served"][
                    "output_tokens"
                ]
            )

        eventually("the load", lambda: tokens(first.address) > 2_000)
        sh(outage)
        eventually("the failover", lambda: tokens(second.address) > 2_000)
        sh(recovery)
        summary = k6.communicate(timeout=120)[0]
    print(summary)
    assert "served: mock-b/mock-model" in summary
    assert k6.returncode == 0


@pytest.mark.parametrize("heading", ["Kubernetes", "Follow the rotation of keys"])
def test_service_accounts_need_no_stored_secret(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, heading: str
) -> None:
    sh(blocks("workloads.md", heading)[0])
    sh("for name in nightly indexer stranger; do kubectl create sa $name; done")
    recipe = blocks("workloads.md", heading, "yaml")[0]
    # Only pods can resolve the name of the API server.
    recipe = recipe.replace(f"{ISSUER}/", f"https://{fleet.GATEWAY}/")
    read_ca = r"kubectl get configmap kube-root-ca.crt --ignore-not-found -o jsonpath='{.data.ca\.crt}'"
    eventually("the namespace has the CA", lambda: bool(sh(read_ca)))
    Path("ca.crt").write_text(sh(read_ca))
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.crt"))
    namespace = sh("kubectl config view --minify -o jsonpath={..namespace}")
    claims = {
        "nightly": {"sub": f"system:serviceaccount:{namespace}:nightly"},
        "indexer": {
            "/kubernetes.io/namespace": namespace,
            "/kubernetes.io/serviceaccount/name": "indexer",
        },
    }
    listen = f"127.0.0.1:{free_port()}"
    admin = f"127.0.0.1:{free_port()}"
    config = {
        **fleet.ENTITIES,
        "version": 1,
        "server": {"listen": listen, "admin_listen": admin, "data_dir": "data"},
        "store": {"path": "tyr.db"},
        "governance": yaml.safe_load(recipe)["governance"],
        "virtual_keys": [
            {
                "name": name,
                "identities": [{"issuer": "kubernetes", "claims": required}],
                "providers": [{"name": "mock"}],
            }
            for name, required in claims.items()
        ],
    }
    Path("tyr.yaml").write_text(json.dumps(config))
    node = Program(tmp_path, binary("TYR_BIN", "tyr"), "serve", "--conf", "tyr.yaml")
    node.await_ready(lambda: get(f"http://{admin}/readyz"))
    eventually(
        "the node has the keys",
        lambda: "jwks" not in (get(f"http://{admin}/readyz") or "jwks"),
    )
    body = json.dumps(
        {"model": "model", "messages": [{"role": "user", "content": "hi"}]}
    )
    for arguments, status, text in [
        ("nightly --audience tyr", 200, "choices"),
        ("indexer --audience tyr", 200, "choices"),
        ("stranger --audience tyr", 401, "no virtual key"),
        # The token that every pod has is meant for the API server.
        ("nightly", 401, "another audience"),
    ]:
        token = sh(f"kubectl create token {arguments}").strip()
        connection = HTTPConnection(listen, timeout=30)
        connection.request(
            "POST", "/v1/chat/completions", body, {"authorization": f"Bearer {token}"}
        )
        response = connection.getresponse()
        assert response.status == status, arguments
        assert text in response.read().decode()
    node.kill()
