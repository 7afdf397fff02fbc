"""A real Kubernetes control plane: etcd, the API server with RBAC, and the controllers."""

import json
import os
import ssl
import subprocess
import urllib.request
from pathlib import Path
from typing import Any

from fleet import GATEWAY
from programs import eventually

TOKEN = "token-of-the-administrator"
# The API server publishes its keys only if this is an HTTPS URL.
ISSUER = "https://kubernetes.default.svc"
CONTROLLERS = "deployment,replicaset,statefulset,job,horizontalpodautoscaling,garbagecollector,serviceaccount,root-ca-cert-publisher"

Object = dict[str, Any]


def sh(script: str, succeeds: bool = True) -> str:
    done = subprocess.run(
        ["bash", "-ec", script],
        check=False,
        capture_output=True,
        text=True,
        timeout=300,
    )
    assert (done.returncode == 0) == succeeds, f"{script}\n{done.stdout}{done.stderr}"
    return done.stdout if succeeds else done.stderr


def spawn(command: str, folder: Path) -> None:
    """The process ends with the namespace of the tests."""
    words = command.split()
    with (folder / f"{words[0]}.log").open("w") as log:
        subprocess.Popen(words, cwd=folder, stdout=log, stderr=log)


class ControlPlane:
    """`kubectl` and `helm` reach it as administrators."""

    def __init__(self, folder: Path) -> None:
        os.environ["KUBECONFIG"] = str(folder / "kubeconfig")
        sh(f"""
            cd {folder}
            echo {TOKEN},admin,1,system:masters >tokens
            openssl genrsa -out key 2048
            kubectl config set-cluster test --server=https://{GATEWAY} --certificate-authority=apiserver.crt
            kubectl config set-credentials test --token={TOKEN}
            kubectl config set-context test --cluster=test --user=test
            kubectl config use-context test""")
        spawn("etcd --data-dir /run/etcd", folder)
        spawn(
            f"""kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address {GATEWAY} --secure-port 443
            --advertise-address {GATEWAY} --cert-dir . --token-auth-file tokens --authorization-mode RBAC
            --service-account-issuer {ISSUER} --service-account-key-file key --service-account-signing-key-file key""",
            folder,
        )
        eventually(
            "the API server",
            lambda: subprocess.getoutput("kubectl get --raw /readyz") == "ok",
            120,
        )
        spawn(
            f"""kube-controller-manager --kubeconfig kubeconfig --controllers {CONTROLLERS} --leader-elect=false
            --secure-port 0 --root-ca-file apiserver.crt --horizontal-pod-autoscaler-sync-period 1s""",
            folder,
        )
        self.tls = ssl.create_default_context(cafile=folder / "apiserver.crt")

    def call(self, method: str, path: str, body: Object | None = None) -> Object:
        kind = "merge-patch+json" if method == "PATCH" else "json"
        headers = {
            "authorization": f"Bearer {TOKEN}",
            "content-type": f"application/{kind}",
        }
        data = json.dumps(body).encode() if body else None
        request = urllib.request.Request(
            f"https://{GATEWAY}/api/v1/{path}", data, headers, method=method
        )
        with urllib.request.urlopen(request, context=self.tls, timeout=30) as response:
            return dict(json.load(response))
