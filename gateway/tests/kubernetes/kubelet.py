"""Runs the pods of the API server as containers, and resolves the names of services.

A real kubelet would change settings of the whole machine. This one knows only the fields that the chart uses.
"""

import base64
import os
import subprocess
import threading
import time
import urllib.error
from contextlib import suppress
from pathlib import Path

import fleet
from containers import Image, container
from control_plane import ControlPlane, Object
from programs import get

HOSTS = Path("/run/hosts")
SERVERS = f"127.0.0.1 localhost\n{fleet.GATEWAY} kubernetes.default.svc postgres.example db.example.com\n"
USER = 65532


class Pod:
    """The first container of a pod."""

    def __init__(self, kubelet: "Kubelet", pod: Object, number: int) -> None:
        self.api, self.spec = kubelet.api, pod["spec"]
        self.name: str = pod["metadata"]["name"]
        self.labels: Object = pod["metadata"]["labels"]
        self.namespace = f"namespaces/{pod['metadata']['namespace']}"
        self.path = f"{self.namespace}/pods/{self.name}"
        self.address = f"10.1.0.{number}"
        self.folder = kubelet.folder / self.namespace / f"{self.name}.{number}"
        self.is_ready = self.is_stopping = False
        self.status: Object = {}

        self.api.call(
            "POST",
            f"{self.path}/binding",
            {"metadata": {"name": self.name}, "target": {"name": "node"}},
        )
        fleet.network(f"add_host pod{number} {self.address}")
        main = self.spec["containers"][0]
        volumes = {it["name"]: self.volume(it) for it in self.spec.get("volumes", [])}
        mounts = {
            it["mountPath"]: volumes[it["name"]] for it in main.get("volumeMounts", [])
        }
        variables = {}
        for source in main.get("envFrom", []):
            variables.update(self.files({"secret": source["secretRef"]}))
        image = kubelet.images[main["image"].rpartition(":")[2] == "previous"]
        arguments = main.get("command", image.config["Entrypoint"]) + main["args"]
        command = container(
            f"pod{number}",
            image,
            {**mounts, "/etc/hosts": HOSTS},
            variables,
            arguments,
            self.name,
        )
        self.folder.mkdir(parents=True, exist_ok=True)
        with (self.folder / "log").open("w") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log)

    def volume(self, volume: Object) -> Path:
        claim = volume.get("persistentVolumeClaim")
        folder: Path = (
            self.folder.parent / claim["claimName"]
            if claim
            else self.folder / volume["name"]
        )
        folder.mkdir(parents=True, exist_ok=True)
        os.chown(folder, USER, USER)
        for source in volume.get("projected", {}).get("sources", [volume]):
            for name, text in self.files(source).items():
                if not (folder / name).exists() or (folder / name).read_text() != text:
                    (folder / ".new").write_text(text)
                    (folder / ".new").rename(folder / name)
        return folder

    def files(self, source: Object) -> dict[str, str]:
        if "serviceAccountToken" in source:
            path = f"{self.namespace}/serviceaccounts/{self.spec['serviceAccountName']}/token"
            return {
                "token": self.api.call("POST", path, {"spec": {}})["status"]["token"]
            }
        for kind in source.keys() & {"configMap", "secret"}:
            data = self.api.call(
                "GET", f"{self.namespace}/{kind.lower()}s/{source[kind]['name']}"
            )["data"]
            if kind == "secret":
                data = {key: base64.b64decode(it).decode() for key, it in data.items()}
            return {
                it["path"]: data[it["key"]] for it in source[kind].get("items", [])
            } or data
        return {}

    def probe(self) -> bool:
        main = self.spec["containers"][0]
        if "readinessProbe" not in main:
            return True
        probe = main["readinessProbe"]["httpGet"]
        ports = {it["name"]: it["containerPort"] for it in main["ports"]}
        return (
            get(f"http://{self.address}:{ports[probe['port']]}{probe['path']}")
            is not None
        )

    def sync(self, is_deleted: bool) -> None:
        if not is_deleted:
            for volume in self.spec.get("volumes", []):
                if "configMap" in volume and self.is_ready:
                    self.volume(volume)
        elif not self.is_stopping:
            self.is_stopping = True
            self.process.terminate()
        code = self.process.poll()
        self.is_ready = code is None and not is_deleted and self.probe()
        if is_deleted and code is not None:
            self.api.call("DELETE", self.path, {"gracePeriodSeconds": 0})
            return
        status = {
            "phase": {None: "Running", 0: "Succeeded"}.get(code, "Failed"),
            "podIP": self.address,
            "conditions": [{"type": "Ready", "status": str(self.is_ready)}],
        }
        if status != self.status:
            self.api.call("PATCH", f"{self.path}/status", {"status": status})
            self.status = status

    def log(self) -> str:
        return (self.folder / "log").read_text()


class Kubelet(threading.Thread):
    """Runs the pods of `namespace`. `images` has the current version, and that of the tag "previous"."""

    def __init__(
        self, api: ControlPlane, images: tuple[Image, Image], folder: Path
    ) -> None:
        super().__init__(daemon=True)
        self.api, self.images, self.folder = api, images, folder
        self.namespace = "default"
        self.pods: dict[str, Pod] = {}
        self.start()

    def run(self) -> None:
        while True:
            # An object may be deleted between two calls.
            with suppress(urllib.error.HTTPError):
                self.sync(f"namespaces/{self.namespace}")
            time.sleep(0.3)

    def sync(self, namespace: str) -> None:
        listed = {
            it["metadata"]["uid"]: it
            for it in self.api.call("GET", f"{namespace}/pods")["items"]
        }
        for uid in listed.keys() - self.pods.keys():
            self.pods[uid] = Pod(self, listed[uid], len(self.pods) + 1)
        for uid, pod in self.pods.items():
            if uid in listed:
                pod.sync("deletionTimestamp" in listed[uid]["metadata"])
            else:
                pod.is_ready = False
                pod.process.kill()
        names = [
            f"{pod.address} {service['metadata']['name']}\n"
            for service in self.api.call("GET", f"{namespace}/services")["items"]
            for pod in map(self.pods.__getitem__, listed)
            if service["spec"].get("selector", {"": ""}).items() <= pod.labels.items()
        ]
        # In one write and without truncation, so that a lookup never sees an empty file.
        with HOSTS.open("r+") as hosts:
            hosts.write((SERVERS + "".join(names)).ljust(2000, "\n"))

    def of(self, app: str) -> list[Pod]:
        """The pods of the namespace with this name label, including those that have ended."""
        return [
            pod
            for pod in list(self.pods.values())
            if pod.namespace == f"namespaces/{self.namespace}"
            and pod.labels["app.kubernetes.io/name"] == app
        ]

    def ready_nodes(self) -> list[Pod]:
        return [pod for pod in self.of("tyr") if pod.is_ready]
