"""The Helm chart: what Helm renders. `tests/kubernetes` installs it."""

import functools
import itertools
import json
import os
import re
import subprocess
import textwrap
from collections.abc import Iterator
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from threading import Thread
from typing import Any

import kubernetes_validate  # type: ignore[import-untyped]
import pytest
import yaml

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
CHART = ROOT / "docker/helm/tyr"
PAGE = ROOT / "docs/kubernetes.md"
BUILT = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"), "debug/tyr")
TYR = Path(os.environ.get("TYR_BIN", BUILT)).resolve()

Values = dict[str, Any]

# The values of a Bifrost cluster, with `tyr` in place of `bifrost`, and a cluster secret.
CLUSTER: Values = {
    "replicaCount": 3,
    "storage": {"mode": "postgres"},
    "postgresql": {
        "enabled": False,
        "external": {
            "enabled": True,
            "host": "postgres",
            "port": 5432,
            "user": "postgres",
            "database": "tyr",
            "sslMode": "disable",
            "existingSecret": "tyr-postgres",
            "passwordKey": "password",
        },
    },
    "tyr": {
        "encryptionKeySecret": {"name": "tyr-encryption", "key": "key"},
        "cluster": {
            "enabled": True,
            "existingSecret": "tyr-cluster",
            "region": "us-east-1",
            "gossip": {
                "port": 7946,
                "config": {
                    "timeoutSeconds": 10,
                    "successThreshold": 3,
                    "failureThreshold": 3,
                },
            },
            "discovery": {
                "enabled": True,
                "type": "kubernetes",
                "bindPort": 7946,
                "k8sNamespace": "ai",
                "k8sLabelSelector": "app.kubernetes.io/name=tyr",
            },
        },
    },
}
MONITORED: Values = {
    "serviceMonitor": {"enabled": True},
    "prometheusRule": {"enabled": True},
    "networkPolicy": {"monitoring": [{"podSelector": {}}]},
}
WATCHED: Values = {"networkPolicy": MONITORED["networkPolicy"]}
SCALED: Values = {"autoscaling": {"enabled": True}}
MOCKED: Values = {"mockLlm": {"enabled": True}}
CONFIGURED: Values = {"tyr": {"config": {"teams": [{"name": "search"}]}}}
DEPLOYMENT: Values = {"kind": "Deployment"}
STATIC: Values = {"tyr": {"cluster": {"discovery": {"enabled": False, "bindPort": 0}}}}


def merged(*layers: Values) -> Values:
    """Later layers win, as with several `--values` of Helm."""
    result: Values = {}
    for layer in layers:
        for name, value in layer.items():
            both = isinstance(value, dict) and isinstance(result.get(name), dict)
            result[name] = merged(result[name], value) if both else value
    return result


def nested(path: str, value: object) -> Values:
    name, _, rest = path.partition(".")
    return {name: nested(rest, value) if rest else value}


@functools.cache
def helm(command: str, values: str) -> subprocess.CompletedProcess[str]:
    words = ["helm", *command.split(), str(CHART), "--namespace=ai", "--values=-"]
    return subprocess.run(
        words, input=values, check=False, capture_output=True, text=True
    )


def manifests(values: Values) -> list[Values]:
    done = helm("template tyr", json.dumps(values))
    assert done.returncode == 0, done.stderr
    return [found for found in yaml.load_all(done.stdout, yaml.CSafeLoader) if found]


def rendered(values: Values) -> Values:
    """The objects by kind, and some parts that tests look at often."""
    objects: Values = {}
    for found in manifests(values):
        suffix = found["metadata"]["name"].partition("-")[2]
        objects[f"{suffix} {found['kind']}".strip()] = found
    objects["Headless"] = objects["headless Service"]
    objects["Pod"] = objects[values.get("kind", "StatefulSet")]["spec"]["template"]
    objects["Container"] = objects["Pod"]["spec"]["containers"][0]
    objects["Configuration"] = yaml.safe_load(objects["ConfigMap"]["data"]["tyr.yaml"])
    return objects


def at(objects: Values, path: str) -> Any:
    """The field at a path such as `Service.spec.ports.0`; `None` if it is absent."""
    found: Any = objects
    for name in path.split("."):
        if isinstance(found, list):
            found = found[int(name)] if int(name) < len(found) else None
        else:
            found = (found or {}).get(name)
    return found


def refusal(values: Values) -> str:
    done = helm("template tyr", json.dumps(values))
    assert done.returncode != 0
    return done.stderr


# Objects


def test_all_objects_have_the_common_labels() -> None:
    # A parent chart passes `enabled` on.
    values = merged(SCENARIOS["everything"], {"commonLabels": LABELS, "enabled": True})
    assert {it["metadata"]["labels"].get("team") for it in manifests(values)} == {"ai"}


def test_only_nodes_are_behind_the_service() -> None:
    objects = rendered(SCENARIOS["everything"])
    selector = at(objects, "Service.spec.selector").items()
    for other in ("check Job", "mock-a Deployment"):
        assert (
            not selector
            <= at(objects, f"{other}.spec.template.metadata.labels").items()
        )


def documented(file: str) -> Values:
    """A file with values that the manual writes."""
    found = re.search(rf"{file} <<'END'\n(.*?)\n *END", PAGE.read_text(), re.DOTALL)
    assert found
    values: Values = yaml.safe_load(textwrap.dedent(found[1]))
    return values


SCENARIOS: dict[str, Values] = {
    "one node": {},
    "cluster": CLUSTER,
    "manual": documented("values.yaml"),
    "monitored": merged(documented("values.yaml"), documented("monitoring.yaml")),
    "everything": merged(CLUSTER, MONITORED, SCALED, MOCKED, CONFIGURED),
    "deployment": merged(CLUSTER, DEPLOYMENT, SCALED),
}


def test_helm_finds_no_fault() -> None:
    for values in SCENARIOS.values():
        done = helm("lint --strict", json.dumps(values))
        assert done.returncode == 0, done.stdout


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_the_oldest_kubernetes_knows_every_field(scenario: str) -> None:
    for found in manifests(SCENARIOS[scenario]):
        if not found["apiVersion"].startswith("monitoring.coreos.com/"):
            kubernetes_validate.validate(found, "1.27", strict=True)


def test_alerts_find_the_nodes() -> None:
    objects = rendered(merged(CLUSTER, MONITORED))
    rules = objects["PrometheusRule"]["spec"]
    assert rules == yaml.safe_load((ROOT / "docker/prometheus/alerts.yml").read_text())
    assert 'up{job="tyr"} == 0' in str(rules)
    label = objects["ServiceMonitor"]["spec"]["jobLabel"]
    assert objects["Headless"]["metadata"]["labels"][label] == "tyr"
    assert at(objects, "ServiceMonitor.spec.endpoints.0.honorLabels") is True


def test_objects_refer_to_each_other() -> None:
    objects = rendered(merged(CLUSTER, MONITORED, SCALED))
    pod = objects["Pod"]["metadata"]["labels"].items()
    for selector in (
        "StatefulSet.spec.selector.matchLabels",
        "Service.spec.selector",
        "Headless.spec.selector",
        "NetworkPolicy.spec.podSelector.matchLabels",
        "PodDisruptionBudget.spec.selector.matchLabels",
    ):
        assert at(objects, selector).items() <= pod, selector
    monitored = at(objects, "ServiceMonitor.spec.selector.matchLabels").items()
    assert monitored <= objects["Headless"]["metadata"]["labels"].items()
    assert not monitored <= objects["Service"]["metadata"]["labels"].items()
    [endpoint] = objects["ServiceMonitor"]["spec"]["endpoints"]
    ports = objects["Headless"]["spec"]["ports"]
    assert endpoint["port"] in [port["name"] for port in ports]
    name = objects["StatefulSet"]["metadata"]["name"]
    assert at(objects, "StatefulSet.spec.serviceName") == f"{name}-headless"
    assert at(objects, "HorizontalPodAutoscaler.spec.scaleTargetRef.name") == name
    assert at(objects, "StatefulSet.spec.replicas") is None


def test_nodes_reach_each_other_before_they_are_ready() -> None:
    headless = rendered(CLUSTER)["Headless"]["spec"]
    assert headless["publishNotReadyAddresses"]
    ports = {(port["port"], port.get("protocol", "TCP")) for port in headless["ports"]}
    assert {(7946, "TCP"), (7946, "UDP"), (10102, "TCP")} <= ports


def test_only_monitoring_reaches_the_metrics() -> None:
    def peers(values: Values) -> list[object]:
        rules = at(rendered(values), "NetworkPolicy.spec.ingress")
        return [it.get("from") for it in rules if {"port": "health"} in it["ports"]]

    assert peers({}) == peers(CLUSTER) == []
    recipe = documented("monitoring.yaml")
    assert peers(recipe) == [recipe["networkPolicy"]["monitoring"]]


def test_monitoring_needs_no_peers_without_a_network_policy() -> None:
    values = {"serviceMonitor": {"enabled": True}, "networkPolicy": {"enabled": False}}
    assert "ServiceMonitor" in rendered(values)


def test_only_a_search_in_kubernetes_has_rights() -> None:
    objects = rendered(CLUSTER)
    assert objects["Role"]["rules"] == [
        {"apiGroups": [""], "resources": ["pods"], "verbs": ["get", "list", "watch"]}
    ]
    assert at(objects, "Pod.spec.automountServiceAccountToken") is True
    for values in ({}, merged(CLUSTER, STATIC)):
        objects = rendered(values)
        assert "Role" not in objects
        assert "RoleBinding" not in objects
        assert at(objects, "Pod.spec.automountServiceAccountToken") is False


@pytest.mark.parametrize(("replicas", "available"), [(1, None), (2, 1), (3, 2), (5, 2)])
def test_a_machine_can_always_be_drained(replicas: int, available: int | None) -> None:
    objects = rendered(merged(CLUSTER, {"replicaCount": replicas}))
    assert at(objects, "PodDisruptionBudget.spec.minAvailable") == available


def test_a_pod_has_time_to_drain() -> None:
    objects = rendered(merged(CLUSTER, {"terminationGracePeriodSeconds": 600}))
    server = objects["Configuration"]["server"]
    seconds = [
        int(server[name].removesuffix("s"))
        for name in ("shutdown_delay", "drain_grace")
    ]
    assert sum(seconds) == 580
    probe = objects["Container"]["readinessProbe"]
    assert probe["periodSeconds"] * probe["failureThreshold"] < seconds[0]


def test_only_fields_read_at_the_start_restart_the_pods() -> None:
    def checksum(config: Values) -> str:
        objects = rendered({"tyr": {"config": config}})
        return str(at(objects, "Pod.metadata.annotations")["checksum/config"])

    assert checksum({"models": []}) == checksum({})
    assert checksum({"server": {"threads": 2}}) != checksum({})


# Values


@dataclass(frozen=True)
class Change:
    """A value, and the field that it changes."""

    value: str
    to: object
    where: str
    expected: object = None  # the value itself
    given: Values = field(default_factory=dict)  # what else has to be set


LABELS = {"team": "ai"}
PEER = {"namespaceSelector": {"matchLabels": LABELS}}
BROKER: Values = {
    "tyr": {
        "cluster": {
            "type": "broker",
            "broker": {"address": "broker:50051", "existingSecret": "tyr-broker"},
        }
    }
}
MOCK = "mock-a Deployment.spec.template.spec.containers.0"
SIDECAR = {"name": "proxy", "image": "proxy"}
SECRETS = "Pod.spec.volumes.1.projected.sources"


def search(kind: str, **fields: object) -> Values:
    """Another discovery than that of the base."""
    unused = {"k8sNamespace": "", "k8sLabelSelector": ""}
    return nested("tyr.cluster.discovery", {"type": kind, **unused, **fields})


# fmt: off
CHANGES = [
    Change("kind", "Deployment", "HorizontalPodAutoscaler.spec.scaleTargetRef.kind", given=SCALED),
    Change("image.digest", "sha256:" + "a" * 64, "Container.image", "tyr:0.5.0@sha256:" + "a" * 64),
    Change("commonLabels", LABELS, "Pod.metadata.labels.team", "ai"),
    Change("priorityClassName", "high", "Pod.spec.priorityClassName"),
    Change("minReadySeconds", 30, "StatefulSet.spec.minReadySeconds"),
    Change("updateStrategy", {"type": "OnDelete"}, "StatefulSet.spec.updateStrategy"),
    Change("updateStrategy", {"type": "Recreate"}, "Deployment.spec.strategy", given=DEPLOYMENT),
    Change("initContainers", [SIDECAR], "Pod.spec.initContainers"),
    Change("extraContainers", [SIDECAR], "Pod.spec.containers.1", SIDECAR),
    Change("configCheck.enabled", False, "check Job", ..., CONFIGURED),
    Change("configCheck.podAnnotations", LABELS, "check Job.spec.template.metadata.annotations", given=CONFIGURED),
    Change("mockLlm.enabled", True, f"{MOCK}.command", ["mock-llm"]),
    Change("mockLlm.firstTokenMs", 9, f"{MOCK}.args.2", "--ttft-ms=9", MOCKED),
    Change("mockLlm.tokensPerSecond", 9, f"{MOCK}.args.3", "--tokens-per-second=9", MOCKED),
    Change("mockLlm.tokens", 9, f"{MOCK}.args.4", "--tokens=9", MOCKED),
    Change("mockLlm.errorPercent", 25, f"{MOCK}.args.5", "--error-rate=0.25", MOCKED),
    Change("mockLlm.errorStatus", 429, f"{MOCK}.args.6", "--error-status=429", MOCKED),
    Change("mockLlm.resources", {"requests": {"cpu": "4"}}, f"{MOCK}.resources.requests.cpu", "4", MOCKED),
    Change("replicaCount", 5, "StatefulSet.spec.replicas"),
    Change("image.repository", "registry.example/tyr", "Container.image", "registry.example/tyr:0.5.0"),
    Change("image.tag", "9.9.9", "Container.image", "tyr:9.9.9"),
    Change("image.pullPolicy", "Always", "Container.imagePullPolicy"),
    Change("imagePullSecrets", [{"name": "registry"}], "Pod.spec.imagePullSecrets"),
    Change("fullnameOverride", "llm", "StatefulSet.metadata.name"),
    Change("storage.mode", "sqlite", "Configuration.store.type", given=merged(nested("tyr.cluster.enabled", False), {"replicaCount": 1})),
    Change("storage.persistence.size", "20Gi", "StatefulSet.spec.volumeClaimTemplates.0.spec.resources.requests.storage"),
    Change("storage.persistence.storageClass", "fast", "StatefulSet.spec.volumeClaimTemplates.0.spec.storageClassName"),
    Change("postgresql.external.host", "db", "Configuration.store.host"),
    Change("postgresql.external.port", 6432, "Configuration.store.port"),
    Change("postgresql.external.user", "gateway", "Configuration.store.user"),
    Change("postgresql.external.database", "llm", "Configuration.store.database"),
    Change("postgresql.external.sslMode", "require", "Configuration.store.tls.mode"),
    Change("postgresql.external.existingSecret", "db", f"{SECRETS}.2.secret.name"),
    Change("postgresql.external.passwordKey", "pw", f"{SECRETS}.2.secret.items.0.key"),
    Change("tyr.host", "::", "Configuration.server.listen", "[::]:8080"),
    Change("tyr.encryptionKeySecret.name", "keys", f"{SECRETS}.1.secret.name"),
    Change("tyr.encryptionKeySecret.key", "k1", f"{SECRETS}.1.secret.items.0.key"),
    Change("tyr.cluster.enabled", False, "Configuration.cluster.enabled", ..., {"replicaCount": 1}),
    Change("tyr.cluster.type", "broker", "Configuration.cluster.type", given=merged(BROKER, nested("tyr.cluster.type", "mesh"))),
    Change("tyr.cluster.region", "eu-west-1", "Configuration.cluster.region"),
    Change("tyr.cluster.existingSecret", "gossip", f"{SECRETS}.0.secret.name"),
    Change("tyr.cluster.secretKey", "s", f"{SECRETS}.0.secret.items.0.key"),
    Change("tyr.cluster.peers", ["n1:10101"], "Configuration.cluster.peers", given=STATIC),
    Change("tyr.cluster.gossip.port", 10101, "Configuration.cluster.gossip.port", given=nested("tyr.cluster.discovery.bindPort", 0)),
    Change("tyr.cluster.gossip.config.timeoutSeconds", 5, "Configuration.cluster.gossip.config.timeout_seconds"),
    Change("tyr.cluster.gossip.config.failureThreshold", 5, "Configuration.cluster.gossip.config.failure_threshold"),
    Change("tyr.cluster.grpc.port", 10103, "Configuration.cluster.grpc.port"),
    Change("tyr.cluster.grpc.dialTimeoutSeconds", 9, "Configuration.cluster.grpc.dial_timeout_seconds"),
    Change("tyr.cluster.discovery.enabled", False, "Configuration.cluster.discovery", ...),
    Change("tyr.cluster.discovery.type", "dns", "Configuration.cluster.discovery.dns_names", ["tyr-headless"], search("kubernetes")),
    Change("tyr.cluster.discovery.serviceName", "tyr", "Configuration.cluster.discovery.service_name"),
    Change("tyr.cluster.discovery.dialTimeout", "5s", "Configuration.cluster.discovery.dial_timeout"),
    Change("tyr.cluster.discovery.allowedAddressSpace", ["10.0.0.0/8"], "Configuration.cluster.discovery.allowed_address_space"),
    Change("tyr.cluster.discovery.k8sNamespace", "llm", "Role.metadata.namespace"),
    Change("tyr.cluster.discovery.k8sLabelSelector", "app=tyr", "Configuration.cluster.discovery.k8s_label_selector"),
    Change("tyr.cluster.discovery.dnsNames", ["n.example"], "Configuration.cluster.discovery.dns_names", given=search("dns")),
    Change("tyr.cluster.discovery.consulAddress", "consul:8500", "Configuration.cluster.discovery.consul_address", given=search("consul")),
    Change("tyr.cluster.discovery.etcdEndpoints", ["http://etcd:2379"], "Configuration.cluster.discovery.etcd_endpoints", given=search("etcd", etcdEndpoints=["http://other:2379"])),
    Change("tyr.cluster.discovery.udpBroadcastPort", 9999, "Configuration.cluster.discovery.udp_broadcast_port", given=search("udp", udpBroadcastPort=1)),
    Change("tyr.cluster.discovery.mdnsService", "_tyr._tcp", "Configuration.cluster.discovery.mdns_service", given=search("mdns")),
    Change("tyr.cluster.broker.address", "broker:443", "Configuration.cluster.broker.address", given=BROKER),
    Change("tyr.cluster.broker.tls", False, "Configuration.cluster.broker.tls", given=BROKER),
    Change("tyr.cluster.broker.listenPort", 443, "Configuration.cluster.broker.listen_port", given=BROKER),
    Change("tyr.cluster.broker.existingSecret", "token", f"{SECRETS}.0.secret.name", given=BROKER),
    Change("tyr.cluster.broker.authTokenKey", "t", f"{SECRETS}.0.secret.items.0.key", given=BROKER),
    Change("tyr.config", {"server": {"max_body": "1MiB"}}, "Configuration.server.max_body", "1MiB"),
    Change("env", [{"name": "RUST_LOG", "value": "warn"}], "Container.env"),
    Change("envFrom", [{"secretRef": {"name": "providers"}}], "Container.envFrom"),
    Change("volumes", [{"name": "ca", "secret": {"secretName": "ca"}}], "Pod.spec.volumes.2.name", "ca"),
    Change("volumeMounts", [{"name": "ca", "mountPath": "/ca"}], "Container.volumeMounts.3.name", "ca"),
    Change("service.type", "LoadBalancer", "Service.spec.type"),
    Change("service.port", 80, "Service.spec.ports.0.port"),
    Change("service.annotations", LABELS, "Service.metadata.annotations"),
    Change("resources", {"requests": {"cpu": "4"}}, "Container.resources.requests.cpu", "4"),
    Change("autoscaling.enabled", True, "HorizontalPodAutoscaler.kind", "HorizontalPodAutoscaler"),
    Change("autoscaling.minReplicas", 4, "HorizontalPodAutoscaler.spec.minReplicas", given=SCALED),
    Change("autoscaling.maxReplicas", 20, "HorizontalPodAutoscaler.spec.maxReplicas", given=SCALED),
    Change("autoscaling.targetCPUUtilizationPercentage", 60, "HorizontalPodAutoscaler.spec.metrics.0.resource.target.averageUtilization", given=SCALED),
    Change("autoscaling.targetMemoryUtilizationPercentage", 70, "HorizontalPodAutoscaler.spec.metrics.1.resource.target.averageUtilization", given=SCALED),
    Change("autoscaling.behavior", {"scaleDown": {"stabilizationWindowSeconds": 60}}, "HorizontalPodAutoscaler.spec.behavior.scaleDown.stabilizationWindowSeconds", 60, SCALED),
    Change("podDisruptionBudget.enabled", False, "PodDisruptionBudget", ...),
    Change("podDisruptionBudget.minAvailable", 1, "PodDisruptionBudget.spec.minAvailable"),
    Change("shutdownDelaySeconds", 20, "Configuration.server.shutdown_delay", "20s"),
    Change("terminationGracePeriodSeconds", 300, "Pod.spec.terminationGracePeriodSeconds"),
    Change("affinity", {"nodeAffinity": {}}, "Pod.spec.affinity"),
    Change("topologySpreadConstraints", [{"maxSkew": 2}], "Pod.spec.topologySpreadConstraints"),
    Change("nodeSelector", LABELS, "Pod.spec.nodeSelector"),
    Change("tolerations", [{"operator": "Exists"}], "Pod.spec.tolerations"),
    Change("podAnnotations", LABELS, "Pod.metadata.annotations.team", "ai"),
    Change("podLabels", LABELS, "Pod.metadata.labels.team", "ai"),
    Change("podSecurityContext", {"runAsUser": 1000}, "Pod.spec.securityContext.runAsUser", 1000),
    Change("serviceAccount.create", False, "ServiceAccount", ...),
    Change("serviceAccount.name", "gateway", "Pod.spec.serviceAccountName"),
    Change("serviceAccount.annotations", LABELS, "ServiceAccount.metadata.annotations"),
    Change("networkPolicy.enabled", False, "NetworkPolicy", ...),
    Change("networkPolicy.clients", [PEER], "NetworkPolicy.spec.ingress.0.from"),
    Change("networkPolicy.monitoring", [PEER], "NetworkPolicy.spec.ingress.1.from"),
    Change("networkPolicy.nodes", [PEER], "NetworkPolicy.spec.ingress.1.from.1", PEER),
    Change("serviceMonitor.enabled", True, "ServiceMonitor.kind", "ServiceMonitor", WATCHED),
    Change("serviceMonitor.interval", "5s", "ServiceMonitor.spec.endpoints.0.interval", given=MONITORED),
    Change("serviceMonitor.additionalLabels", LABELS, "ServiceMonitor.metadata.labels.team", "ai", MONITORED),
    Change("prometheusRule.enabled", True, "PrometheusRule.kind", "PrometheusRule", WATCHED),
    Change("prometheusRule.additionalLabels", LABELS, "PrometheusRule.metadata.labels.team", "ai", MONITORED),
]
# fmt: on


@pytest.mark.parametrize("change", CHANGES, ids=lambda change: change.value)
def test_a_value_changes_its_field(change: Change) -> None:
    expected = change.to if change.expected is None else change.expected
    if expected is ...:
        expected = None  # the field disappears
    base = merged(CLUSTER, change.given)
    if change.value not in ("storage.mode", "tyr.cluster.enabled"):
        assert at(rendered(base), change.where) != expected
    after = rendered(merged(base, nested(change.value, change.to)))
    assert at(after, change.where) == expected


def leaves(values: Values, above: str = "") -> Iterator[tuple[str, object]]:
    for name, value in values.items():
        if isinstance(value, dict) and value:
            yield from leaves(value, f"{above}{name}.")
        else:
            yield f"{above}{name}", value


DEFAULTS = dict(leaves(yaml.safe_load((CHART / "values.yaml").read_text())))


def uncovered(names: list[str]) -> list[str]:
    """The values that neither these names nor a section among them cover."""
    return [
        leaf
        for leaf in DEFAULTS
        if not any(f"{leaf}.".startswith(f"{name}.") for name in names)
    ]


def test_every_value_is_tested() -> None:
    assert uncovered([change.value for change in CHANGES]) == []


def test_every_value_is_documented() -> None:
    table = (ROOT / "docs/reference/helm-values.md").read_text()
    rows = re.findall(r"^\| (`[^|]+`) \|", table, re.MULTILINE)
    names = [name for row in rows for name in re.findall(r"`([\w.]+)`", row)]
    assert uncovered(names) == []
    known = yaml.safe_load((CHART / "values.yaml").read_text())
    assert [name for name in names if at(known, name) is None] == []


@pytest.mark.parametrize("value", DEFAULTS)
def test_a_wrong_type_is_refused_by_its_path(value: str) -> None:
    wrong = "text" if isinstance(DEFAULTS[value], dict | list) else [1]
    assert f"at '/{value.replace('.', '/')}" in refusal(nested(value, wrong))


@pytest.mark.parametrize(
    ("values", "problem"),
    [
        ({"replicas": 3}, "'replicas' not allowed"),
        ({"postgresql": {"enabled": True}}, "/postgresql/enabled"),
        ({"replicaCount": 3}, "replicaCount: "),
        (DEPLOYMENT, "kind: "),
        (SCALED, "autoscaling.enabled: "),
        ({"storage": {"mode": "postgres"}}, "postgresql.external.host: "),
        (merged(CLUSTER, {"storage": {"mode": "sqlite"}}), "storage.mode: "),
        (
            merged(CLUSTER, nested("tyr.cluster.existingSecret", "")),
            "tyr.cluster.existingSecret: ",
        ),
        (nested("serviceMonitor.enabled", True), "networkPolicy.monitoring: "),
        (nested("prometheusRule.enabled", True), "networkPolicy.monitoring: "),
        (
            {"podAnnotations": {"prometheus.io/scrape": "true"}},
            "networkPolicy.monitoring: ",
        ),
        (
            merged(CLUSTER, nested("tyr.cluster.grpc.port", 7946)),
            "tyr.cluster.grpc.port: ",
        ),
        (
            merged(CLUSTER, nested("tyr.cluster.discovery.bindPort", 1)),
            "tyr.cluster.discovery.bindPort: ",
        ),
        (
            merged(CLUSTER, nested("tyr.cluster.discovery.dnsNames", ["tyr"])),
            "tyr.cluster.discovery.dnsNames: ",
        ),
        (
            merged(CLUSTER, nested("tyr.cluster.type", "broker")),
            "tyr.cluster.broker.address: ",
        ),
        (
            merged(CLUSTER, SCALED, nested("autoscaling.minReplicas", 11)),
            "autoscaling.minReplicas: ",
        ),
        ({"terminationGracePeriodSeconds": 30}, "terminationGracePeriodSeconds: "),
        (nested("tyr.config.store.type", "sqlite"), "tyr.config.store.type: "),
        (nested("tyr.config.cluster.enabled", False), "tyr.config.cluster.enabled: "),
        (
            nested("tyr.config.cluster.gossip.port", 1),
            "tyr.config.cluster.gossip.port: ",
        ),
    ],
    ids=lambda part: part if isinstance(part, str) else "",
)
def test_a_contradiction_is_refused_by_its_path(values: Values, problem: str) -> None:
    assert problem in refusal(values)


# The cluster secret


ENCRYPTION_KEY = "file./run/secrets/tyr/encryption-key"
OWN_SECRET = "file./run/secrets/tyr/cluster-secret"
WITHOUT_SECRET = merged(CLUSTER, nested("tyr.cluster.existingSecret", ""))
KEPT = merged(WITHOUT_SECRET, nested("tyr.config.cluster.secret", ENCRYPTION_KEY))


def upgrade(installed: Values | None, values: Values) -> tuple[Values | None, str]:
    """The configuration and the errors, if `lookup` finds the installed one."""
    groups: list[Values] = []
    answers: Values = {
        "/version": {"major": "1", "minor": "27", "gitVersion": "v1.27.0"},
        "/api": {"versions": ["v1"]},
        "/apis": {"groups": groups},
    }
    # Helm asks the server about each kind that it renders.
    for version, kind in {(it["apiVersion"], it["kind"]) for it in manifests(KEPT)}:
        group = version.rpartition("/")[0]
        path = f"/apis/{version}" if group else "/api/v1"
        if group and path not in answers:
            versions = [{"groupVersion": version, "version": "v1"}]
            groups.append({"name": group, "versions": versions})
        listed = answers.setdefault(path, {"groupVersion": version, "resources": []})
        resource = {"name": f"{kind.lower()}s", "kind": kind, "namespaced": True}
        listed["resources"].append(resource)
    if installed:
        answers["/api/v1/namespaces/ai/configmaps/tyr"] = {
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "data": {"tyr.yaml": yaml.safe_dump(installed)},
        }

    class ApiServer(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            answer = answers.get(self.path.partition("?")[0])
            self.send_response(200 if answer else 404)
            self.send_header("content-type", "application/json")
            self.end_headers()
            self.wfile.write(json.dumps(answer or {}).encode())

    with HTTPServer(("127.0.0.1", 0), ApiServer) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        address = f"--kube-apiserver=http://127.0.0.1:{server.server_port}"
        command = f"template tyr --dry-run=server --kubeconfig={os.devnull} {address}"
        options = "--disable-openapi-validation --take-ownership --show-only=templates/configmap.yaml"
        done = helm.__wrapped__(f"{command} {options}", json.dumps(values))
        server.shutdown()
    if done.returncode:
        return None, done.stderr
    return yaml.safe_load(yaml.safe_load(done.stdout)["data"]["tyr.yaml"]), ""


def test_a_new_cluster_has_a_secret_of_its_own() -> None:
    assert at(rendered(CLUSTER), "Configuration.cluster.secret") == OWN_SECRET
    assert "Secret" not in {it["kind"] for it in manifests(CLUSTER)}


def test_a_running_cluster_keeps_the_encryption_key_as_its_secret() -> None:
    installed = rendered(KEPT)["Configuration"]
    assert installed["cluster"]["secret"] == ENCRYPTION_KEY
    assert upgrade(installed, WITHOUT_SECRET) == (installed, "")


@pytest.mark.parametrize(
    "before", [None, {}, CLUSTER], ids=["nothing", "one node", "own secret"]
)
def test_no_other_release_gets_the_encryption_key_as_its_secret(
    before: Values | None,
) -> None:
    installed = None if before is None else rendered(before)["Configuration"]
    assert "tyr.cluster.existingSecret: " in upgrade(installed, WITHOUT_SECRET)[1]


def test_a_render_without_a_cluster_says_how_to_keep_the_secret() -> None:
    assert f"tyr.config.cluster.secret to {ENCRYPTION_KEY}" in refusal(WITHOUT_SECRET)


def test_pods_accept_each_other_in_the_manuals_move_to_an_own_secret() -> None:
    rows = re.findall(r"(?m)^\| \d \| (.*) \| (.*) \|$", PAGE.read_text())
    steps = [rendered(KEPT)["Configuration"]["cluster"]]
    for row in rows:
        cells = zip(("secret", "additional_secrets"), row, strict=True)
        fields = {
            name: yaml.safe_load(cell.strip("`"))
            for name, cell in cells
            if cell != "not set"
        }
        values = merged(CLUSTER, nested("tyr.config.cluster", fields))
        steps.append(rendered(values)["Configuration"]["cluster"])
    for old, new in itertools.pairwise(steps):
        for one, other in ((old, new), (new, old)):
            accepted = [other["secret"], *other.get("additional_secrets", [])]
            assert one["secret"] in accepted
    assert ENCRYPTION_KEY not in str(steps[-1])


# Nodes


ACCEPTED: dict[str, Values] = {
    **SCENARIOS,
    "dns": merged(CLUSTER, search("dns")),
    "consul": merged(CLUSTER, search("consul", consulAddress="consul:8500")),
    "etcd": merged(CLUSTER, search("etcd", etcdEndpoints=["http://etcd:2379"])),
    "udp": merged(CLUSTER, search("udp", udpBroadcastPort=9999)),
    "mdns": merged(CLUSTER, search("mdns", mdnsService="_tyr._tcp")),
    "broker": merged(CLUSTER, BROKER),
    "kept secret": KEPT,
}


@pytest.mark.parametrize("scenario", ACCEPTED)
def test_the_node_accepts_its_configuration(scenario: str, tmp_path: Path) -> None:
    objects = rendered(ACCEPTED[scenario])
    for name, text in objects["ConfigMap"]["data"].items():
        (tmp_path / name).write_text(text)
    command = [str(TYR), "check", "--conf", str(tmp_path)]
    done = subprocess.run(command, check=False, capture_output=True, text=True)
    assert (done.stdout, done.returncode) == ("", 0)
