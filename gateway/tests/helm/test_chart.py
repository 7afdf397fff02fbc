"""The Helm chart: what Helm renders. `tests/kubernetes` installs it."""

import functools
import itertools
import json
import os
import re
import shutil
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
HUB: Values = {"hub": {"enabled": True}}
ADMIN: Values = {
    "admin": {"service": {"enabled": True}},
    "networkPolicy": {"admins": [{"podSelector": {}}]},
}
CERTIFIED: Values = {
    "hub": {"tls": {"existingSecret": "hub-certificate"}},
    "admin": {"tls": {"existingSecret": "admin-certificate"}},
}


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
def helm(
    command: str, values: str, chart: Path = CHART
) -> subprocess.CompletedProcess[str]:
    words = ["helm", *command.split(), str(chart), "--namespace=ai", "--values=-"]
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
    suffix = values.get("statefulSetName", "").partition("-")[2]
    workload = f"{suffix} {values.get('kind', 'StatefulSet')}".strip()
    objects["Pod"] = objects[workload]["spec"]["template"]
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
    "everything": merged(CLUSTER, MONITORED, SCALED, MOCKED, CONFIGURED, HUB, ADMIN),
    "fleet": merged(documented("values.yaml"), documented("fleet.yaml")),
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


def test_the_hubs_port_restarts_the_pods_and_its_providers_do_not() -> None:
    def checksum(*layers: Values) -> object:
        return at(rendered(merged(CLUSTER, *layers)), "Pod.metadata.annotations")

    assert checksum() != checksum(HUB) != checksum(HUB, CERTIFIED)
    providers = nested("tyr.config.hub.local_providers", ["local"])
    assert checksum(HUB, providers) == checksum(HUB)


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
FLEET = merged(HUB, ADMIN, CERTIFIED)
BALANCED: Values = {
    name: {"service": {"type": "LoadBalancer"}} for name in ("hub", "admin")
}


def search(kind: str, **fields: object) -> Values:
    """Another discovery than that of the base."""
    unused = {"k8sNamespace": "", "k8sLabelSelector": ""}
    return nested("tyr.cluster.discovery", {"type": kind, **unused, **fields})


# fmt: off
CHANGES = [
    Change("kind", "Deployment", "HorizontalPodAutoscaler.spec.scaleTargetRef.kind", given=SCALED),
    Change("image.digest", "sha256:" + "a" * 64, "Container.image", "tyr:0.6.0@sha256:" + "a" * 64),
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
    Change("image.repository", "registry.example/tyr", "Container.image", "registry.example/tyr:0.6.0"),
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
    Change("tyr.cluster.discovery.k8sLabelSelector", "app=tyr", "Configuration.cluster.discovery.k8s_label_selector", given={"podLabels": {"app": "tyr"}}),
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
    Change("statefulSetName", "tyr-eu", "HorizontalPodAutoscaler.spec.scaleTargetRef.name", given=SCALED),
    Change("hub.enabled", True, "Configuration.hub.listen", "0.0.0.0:10103"),
    Change("hub.service.type", "LoadBalancer", "hub Service.spec.type", given=FLEET),
    Change("hub.service.port", 443, "hub Service.spec.ports.0.port", given=HUB),
    Change("hub.service.annotations", LABELS, "hub Service.metadata.annotations", given=HUB),
    Change("hub.service.externalTrafficPolicy", "Cluster", "hub Service.spec.externalTrafficPolicy", given=merged(FLEET, BALANCED)),
    Change("hub.tls.existingSecret", "certificate", f"{SECRETS}.2.secret.name", given=HUB),
    Change("admin.service.enabled", True, "Configuration.server.admin_listen", "0.0.0.0:9090", {"networkPolicy": ADMIN["networkPolicy"]}),
    Change("admin.service.type", "NodePort", "admin Service.spec.type", given=FLEET),
    Change("admin.service.port", 443, "admin Service.spec.ports.0.port", given=ADMIN),
    Change("admin.service.annotations", LABELS, "admin Service.metadata.annotations", given=ADMIN),
    Change("admin.service.externalTrafficPolicy", "Cluster", "admin Service.spec.externalTrafficPolicy", given=merged(FLEET, BALANCED)),
    Change("admin.tls.existingSecret", "certificate", f"{SECRETS}.0.secret.name", given=ADMIN),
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
    Change("networkPolicy.sites", [PEER], "NetworkPolicy.spec.ingress.2.from", given=HUB),
    Change("networkPolicy.admins", [PEER], "NetworkPolicy.spec.ingress.2.from", given=ADMIN),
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
    # These change no field, but lift a refusal. They have a test of their own.
    permissions = ["hub.tls.offloaded", "admin.tls.offloaded"]
    assert uncovered([change.value for change in CHANGES] + permissions) == []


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
            merged(
                CLUSTER,
                nested("tyr.cluster.existingSecret", ""),
                nested("tyr.encryptionKeySecret.name", ""),
            ),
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
        (HUB, "hub.enabled: "),
        ({"admin": ADMIN["admin"]}, "networkPolicy.admins: "),
        (
            merged(CLUSTER, HUB, nested("tyr.cluster.grpc.port", 10103)),
            "tyr.cluster.grpc.port: must not be 10103",
        ),
        (
            merged(CLUSTER, STATIC, ADMIN, nested("tyr.cluster.gossip.port", 9090)),
            "tyr.cluster.gossip.port: must not be 9090",
        ),
        (
            merged(CLUSTER, HUB, nested("tyr.config.hub.listen", "0.0.0.0:1")),
            "tyr.config.hub.listen: ",
        ),
        (
            merged(ADMIN, nested("tyr.config.server.admin_listen", "0.0.0.0:1")),
            "tyr.config.server.admin_listen: ",
        ),
        (
            merged(CLUSTER, nested("tyr.config.cluster.node_id", "n1")),
            "tyr.config.cluster.node_id: ",
        ),
        (merged(CLUSTER, DEPLOYMENT, {"statefulSetName": "a"}), "statefulSetName: "),
        ({"statefulSetName": "a" * 53}, "/statefulSetName"),
    ],
    ids=lambda part: part if isinstance(part, str) else "",
)
def test_a_contradiction_is_refused_by_its_path(values: Values, problem: str) -> None:
    assert problem in refusal(values)


# Ports for sites and administrators


@pytest.mark.parametrize("name", ["hub", "admin"])
def test_a_further_port_is_closed_by_default(name: str) -> None:
    objects = rendered(CLUSTER)
    assert f"{name} Service" not in objects
    for part in ("Configuration", "Container", "NetworkPolicy"):
        assert name not in str(objects[part])


@pytest.mark.parametrize(
    ("name", "listen", "tls", "peers"),
    [
        ("hub", "hub.listen", "hub.tls", None),
        ("admin", "server.admin_listen", "server.admin_tls", [{"podSelector": {}}]),
    ],
)
def test_a_further_port_leads_from_its_service_to_the_node(
    name: str, listen: str, tls: str, peers: object
) -> None:
    objects = rendered(merged(CLUSTER, FLEET, nested("tyr.host", "::")))
    service = objects[f"{name} Service"]["spec"]
    assert service["selector"] == at(objects, "Service.spec.selector")
    # The API server refuses this field in a service of the type ClusterIP.
    assert "externalTrafficPolicy" not in service
    ports = {it["name"]: it["containerPort"] for it in objects["Container"]["ports"]}
    [port] = service["ports"]
    assert at(objects["Configuration"], listen) == f"[::]:{ports[port['targetPort']]}"
    rules = at(objects, "NetworkPolicy.spec.ingress")
    assert [it.get("from") for it in rules if {"port": name} in it["ports"]] == [peers]
    assert [it["name"] for it in at(objects, "Service.spec.ports")] == ["http"]
    files = {
        f"file./run/secrets/tyr/{item['path']}": (it["secret"]["name"], item["key"])
        for it in at(objects, SECRETS)
        for item in it["secret"]["items"]
    }
    assert {
        part: files[path] for part, path in at(objects["Configuration"], tls).items()
    } == {
        "cert": (f"{name}-certificate", "tls.crt"),
        "key": (f"{name}-certificate", "tls.key"),
    }


@pytest.mark.parametrize("kind", ["LoadBalancer", "NodePort"])
@pytest.mark.parametrize(
    ("name", "tls"), [("hub", "hub.tls"), ("admin", "server.admin_tls")]
)
def test_a_port_leaves_kubernetes_only_with_tls(name: str, tls: str, kind: str) -> None:
    plain = merged(CLUSTER, HUB, ADMIN, nested(f"{name}.service.type", kind))
    assert f"{name}.tls.existingSecret: " in refusal(plain)
    for remedy in (
        CERTIFIED,
        nested(f"{name}.tls.offloaded", True),
        nested(f"tyr.config.{tls}", {"cert": "/tls/crt", "key": "/tls/key"}),
    ):
        service = rendered(merged(plain, remedy))[f"{name} Service"]["spec"]
        assert service["externalTrafficPolicy"] == "Local"


def test_administrators_need_no_list_without_a_network_policy() -> None:
    values = {"admin": ADMIN["admin"], "networkPolicy": {"enabled": False}}
    assert "admin Service" in rendered(values)


def test_ports_that_the_configuration_opens_stay_as_they_are() -> None:
    config = {"hub": {"listen": "0.0.0.0:1"}, "server": {"admin_listen": "0.0.0.0:2"}}
    found = rendered(merged(CLUSTER, nested("tyr.config", config)))["Configuration"]
    assert merged(found, config) == found


def test_reused_values_need_not_have_the_newer_sections(tmp_path: Path) -> None:
    # `helm upgrade --reuse-values` takes the defaults from the installed chart.
    chart = shutil.copytree(CHART, tmp_path / "tyr")
    defaults = yaml.safe_load((CHART / "values.yaml").read_text())
    del defaults["hub"], defaults["admin"], defaults["statefulSetName"]
    del defaults["networkPolicy"]["sites"], defaults["networkPolicy"]["admins"]
    (chart / "values.yaml").write_text(json.dumps(defaults))
    for values in (
        CLUSTER,
        merged(CLUSTER, HUB, ADMIN),
        merged(CLUSTER, FLEET, BALANCED),
    ):
        text = json.dumps(values)
        done = helm("template tyr", text, chart)
        assert (done.stdout, done.stderr) == (helm("template tyr", text).stdout, "")


# The selector of discovery


def selecting(selector: str) -> Values:
    labels = {"commonLabels": LABELS, "podLabels": {"tier": "2"}}
    return merged(
        CLUSTER, labels, nested("tyr.cluster.discovery.k8sLabelSelector", selector)
    )


@pytest.mark.parametrize(
    "selector",
    [
        "app.kubernetes.io/name=tyr,app.kubernetes.io/instance==tyr",
        " team = ai , tier ",
        "app.kubernetes.io/name in (bifrost, tyr),team notin (web,shop)",
        "team!=web,absent!=x,absent notin (x),!absent",
        "tier>1,tier<3",
        "statefulset.kubernetes.io/pod-name=tyr-0",
    ],
)
def test_a_selector_that_matches_the_nodes_is_accepted(selector: str) -> None:
    discovery = at(rendered(selecting(selector)), "Configuration.cluster.discovery")
    assert discovery["k8s_label_selector"] == selector


@pytest.mark.parametrize(
    "selector",
    [
        "app.kubernetes.io/name=bifrost",
        "app.kubernetes.io/name=tyr,app.kubernetes.io/instance=other",
        # The StatefulSet has this label, but its pods do not.
        "app.kubernetes.io/managed-by=Helm",
        "team in (web,shop)",
        "team notin (web, ai)",
        "team!=ai",
        "!team",
        "absent",
        "absent=",
        "tier>2",
        "tier<2",
        "team<2",
        "team: ai",
    ],
)
def test_a_selector_that_matches_no_node_is_refused_by_name(selector: str) -> None:
    problem = f'tyr.cluster.discovery.k8sLabelSelector: the selector "{selector}" '
    assert problem in refusal(selecting(selector))


def test_a_selector_in_the_configuration_is_checked_too() -> None:
    path = "tyr.config.cluster.discovery.k8s_label_selector"
    assert f"{path}: " in refusal(merged(CLUSTER, nested(path, "app=bifrost")))


def test_a_release_that_runs_with_a_wrong_selector_can_be_upgraded() -> None:
    done = helm("template tyr --is-upgrade", json.dumps(selecting("app=bifrost")))
    assert done.returncode == 0, done.stderr


# The cluster secret


ENCRYPTION_KEY = "file./run/secrets/tyr/encryption-key"
OWN_SECRET = "file./run/secrets/tyr/cluster-secret"
WITHOUT_SECRET = merged(CLUSTER, nested("tyr.cluster.existingSecret", ""))


def with_server(
    objects: Values, values: Values, template: str
) -> subprocess.CompletedProcess[str]:
    """Renders a template while `lookup` finds these objects, given by their paths."""
    groups: list[Values] = []
    answers: Values = {
        "/version": {"major": "1", "minor": "27", "gitVersion": "v1.27.0"},
        "/api": {"versions": ["v1"]},
        "/apis": {"groups": groups},
        **stateful_sets(),
        **objects,
    }
    # Helm asks the server about each kind that it renders or looks up.
    kinds = {(it["apiVersion"], it["kind"]) for it in manifests(CLUSTER)}
    for version, kind in kinds | {("v1", "PersistentVolumeClaim")}:
        group = version.rpartition("/")[0]
        path = f"/apis/{version}" if group else "/api/v1"
        if group and path not in answers:
            versions = [{"groupVersion": version, "version": "v1"}]
            groups.append({"name": group, "versions": versions})
        listed = answers.setdefault(path, {"groupVersion": version, "resources": []})
        resource = {"name": f"{kind.lower()}s", "kind": kind, "namespaced": True}
        listed["resources"].append(resource)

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
        options = f"--disable-openapi-validation --take-ownership --show-only=templates/{template}"
        done = helm.__wrapped__(f"{command} {options}", json.dumps(values))
        server.shutdown()
    return done


def stateful_sets(*items: Values) -> Values:
    listed = {"apiVersion": "apps/v1", "kind": "StatefulSetList", "items": items}
    return {"/apis/apps/v1/namespaces/ai/statefulsets": listed}


def test_a_cluster_prefers_a_secret_of_its_own() -> None:
    assert at(rendered(CLUSTER), "Configuration.cluster.secret") == OWN_SECRET
    assert "Secret" not in {it["kind"] for it in manifests(CLUSTER)}


@pytest.mark.parametrize("kind", [{}, BROKER], ids=["mesh", "broker"])
def test_the_encryption_key_is_the_default_secret(kind: Values) -> None:
    objects = rendered(merged(WITHOUT_SECRET, kind))
    assert at(objects, "Configuration.cluster.secret") == ENCRYPTION_KEY


def test_a_secret_in_the_configuration_is_enough() -> None:
    values = merged(
        WITHOUT_SECRET,
        nested("tyr.encryptionKeySecret.name", ""),
        nested("tyr.config.cluster.secret", "env.SECRET"),
    )
    assert at(rendered(values), "Configuration.cluster.secret") == "env.SECRET"


def test_pods_accept_each_other_in_the_manuals_move_to_an_own_secret() -> None:
    rows = re.findall(r"(?m)^\| \d \| (.*) \| (.*) \|$", PAGE.read_text())
    steps = [rendered(WITHOUT_SECRET)["Configuration"]["cluster"]]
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


# The names of nodes


def stateful_set(objects: Values, *layers: Values) -> Values:
    done = with_server(objects, merged(CLUSTER, *layers), "workload.yaml")
    assert done.returncode == 0, done.stderr
    found: Values = yaml.safe_load(done.stdout)
    return found


def name_of(objects: Values, *layers: Values) -> str:
    """The name of the StatefulSet, with which those of its pods and nodes begin."""
    return str(stateful_set(objects, *layers)["metadata"]["name"])


def region(name: str) -> Values:
    return nested("tyr.cluster.region", name)


def test_a_new_installation_has_its_region_in_the_names_of_its_nodes() -> None:
    assert name_of({}) == "tyr-us-east-1"
    assert name_of({}, nested("tyr.config.cluster.region", "eu")) == "tyr-eu"
    assert name_of({}, region("")) == "tyr"
    assert name_of({}, {"statefulSetName": "west"}) == "west"


def test_any_two_regions_give_different_and_valid_names() -> None:
    regions = ["eu-1", "EU-1", "eu_1", "eu.1", "eu-1-", "r" * 62 + "1", "r" * 62 + "2"]
    names = {name_of({}, region(it)) for it in regions}
    assert len(names) == len(regions)
    assert all(re.fullmatch(r"[a-z][-a-z0-9]{0,50}[a-z0-9]", it) for it in names)


@pytest.mark.parametrize("before", ["", "eu"])
def test_an_upgrade_keeps_the_names_and_volumes_of_the_nodes(before: str) -> None:
    installed = stateful_set({}, region(before))
    name, objects = installed["metadata"]["name"], stateful_sets(installed)
    assert name_of(objects) == name_of(objects, {"statefulSetName": name}) == name
    renamed = merged(CLUSTER, {"statefulSetName": "other"})
    done = with_server(objects, renamed, "workload.yaml")
    assert f"statefulSetName: must stay {name}," in done.stderr


def test_the_stateful_sets_of_others_do_not_count() -> None:
    own = stateful_set({}, region(""))
    labels = {"app.kubernetes.io/instance": "other"}
    others = stateful_sets(
        merged(own, nested("metadata.labels", labels)),
        merged(own, nested("spec.serviceName", "postgres")),
        {**own, "metadata": {"name": "bare"}, "spec": {}},
    )
    assert name_of(others) == "tyr-us-east-1"


def test_a_new_installation_finds_the_volumes_of_an_earlier_one() -> None:
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim"}
    path = "/api/v1/namespaces/ai/persistentvolumeclaims/data-tyr-0"
    assert name_of({path: claim}) == "tyr"


def test_a_render_without_a_server_renames_nothing() -> None:
    assert at(rendered(CLUSTER), "StatefulSet.metadata.name") == "tyr"


# Nodes


ACCEPTED: dict[str, Values] = {
    **SCENARIOS,
    "dns": merged(CLUSTER, search("dns")),
    "consul": merged(CLUSTER, search("consul", consulAddress="consul:8500")),
    "etcd": merged(CLUSTER, search("etcd", etcdEndpoints=["http://etcd:2379"])),
    "udp": merged(CLUSTER, search("udp", udpBroadcastPort=9999)),
    "mdns": merged(CLUSTER, search("mdns", mdnsService="_tyr._tcp")),
    "broker": merged(CLUSTER, BROKER),
    "default secret": WITHOUT_SECRET,
    "certificates": merged(CLUSTER, FLEET),
}


@pytest.mark.parametrize("scenario", ACCEPTED)
def test_the_node_accepts_its_configuration(scenario: str, tmp_path: Path) -> None:
    objects = rendered(ACCEPTED[scenario])
    for name, text in objects["ConfigMap"]["data"].items():
        (tmp_path / name).write_text(text)
    command = [str(TYR), "check", "--conf", str(tmp_path)]
    done = subprocess.run(command, check=False, capture_output=True, text=True)
    assert (done.stdout, done.returncode) == ("", 0)
