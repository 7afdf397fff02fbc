"""An issuer of RS256 tokens, which are as long as those of a Kubernetes pod."""

import base64
import functools
import json
import subprocess
import tempfile
from pathlib import Path

NAME = "workloads"
ISSUER = "https://kubernetes.default.svc"


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def openssl(command: str, folder: str, data: bytes = b"") -> bytes:
    return subprocess.run(
        ["openssl", *command.split()],
        cwd=folder,
        input=data,
        check=True,
        capture_output=True,
    ).stdout


@functools.cache
def key_folder() -> tempfile.TemporaryDirectory[str]:
    """Has the private key and the JWK set until the process ends."""
    folder = tempfile.TemporaryDirectory()
    openssl("genrsa -out key 2048", folder.name)
    modulus = openssl("rsa -in key -noout -modulus", folder.name).decode().split("=")[1]
    key = {"kty": "RSA", "e": "AQAB", "n": encode(bytes.fromhex(modulus))}
    Path(folder.name, "jwks.json").write_text(json.dumps({"keys": [key]}))
    return folder


def entry() -> dict[str, str]:
    """Returns the entry for `governance.issuers`."""
    return {
        "name": NAME,
        "issuer": ISSUER,
        "audience": "tyr",
        "jwks": f"file.{key_folder().name}/jwks.json",
    }


def identities(subject: str) -> list[dict[str, object]]:
    return [{"issuer": NAME, "claims": {"sub": subject}}]


@functools.cache
def token(subject: str) -> str:
    claims = {
        "iss": ISSUER,
        "aud": ["tyr"],
        "sub": subject,
        "exp": 4_102_444_800,
        "padding": "x" * 450,
    }
    return sign(claims)


def key_set() -> object:
    return json.loads(Path(key_folder().name, "jwks.json").read_text())


def sign(claims: object) -> str:
    message = ".".join(
        encode(json.dumps(part).encode()) for part in ({"alg": "RS256"}, claims)
    )
    signature = openssl("dgst -sha256 -sign key", key_folder().name, message.encode())
    return f"{message}.{encode(signature)}"
