"""A provider with TLS and HTTP/2: nginx, with fixed responses or in front of mock-llm."""

import os
import pathlib
import subprocess

import harness
import shapes
import targets

# With `mirror`, nginx reads the whole request before it responds.
FIXED = "mirror /void; error_page 405 =200 $uri; default_type {kind};"
SERVER = """
  root {folder}/www; open_file_cache max=9;
  ssl_certificate cert.pem; ssl_certificate_key key.pem; ssl_protocols TLSv1.3;
  server {{
    listen 127.0.0.1:{plain} backlog=4096; listen 127.0.0.1:{secure} backlog=4096 ssl {http2};
    location / {{ {location} }}
    location /void {{ return 204; }}
  }}
"""


def start(
    processes: harness.Processes, shape: shapes.Shape, mock: int | None = None
) -> tuple[str, int]:
    """Returns its origin for this shape, and a port without TLS. Later processes trust its CA."""
    folder = pathlib.Path(processes.folder)
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
    ca = "-subj /CN=ca -keyout ca.key -out ca.pem -addext keyUsage=keyCertSign"
    leaf = "-subj /CN=provider -CA ca.pem -CAkey ca.key -keyout key.pem -out cert.pem"
    leaf += " -addext subjectAltName=IP:127.0.0.1,DNS:localhost -addext basicConstraints=CA:FALSE"
    for options in (ca, leaf):
        subprocess.run(
            f"{new} {options}".split(), cwd=folder, check=True, capture_output=True
        )
    processes.env["SSL_CERT_FILE"] = str(folder / "ca.pem")
    os.makedirs(folder / "www/v1/chat")
    (folder / "www/v1/messages").write_text(shapes.message(shape.is_stream))
    (folder / "www/v1/chat/completions").write_text(shapes.completion(shape.is_stream))

    kind = "text/event-stream" if shape.is_stream else "application/json"
    location = FIXED.format(kind=kind)
    if mock:
        location = f"proxy_pass http://127.0.0.1:{mock}; proxy_buffering off;"
    plain, secure = harness.free_port(), harness.free_port()
    http2 = "http2" if shape.has_http2 else ""
    server = SERVER.format(
        folder=folder, plain=plain, secure=secure, http2=http2, location=location
    )
    targets.run_nginx(processes, "provider", server, plain)
    return f"https://127.0.0.1:{secure}" if shape.has_tls else harness.origin(
        plain
    ), plain
