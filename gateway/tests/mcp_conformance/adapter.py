"""A proxy between the suite and Tyr. It adds the virtual key, and translates `NAME` to `SERVER__NAME` and back."""

import json
from contextlib import closing, suppress
from http.client import HTTPConnection, IncompleteRead
from http.server import BaseHTTPRequestHandler
from typing import Any

SERVER = "fixture"
PREFIX = f"{SERVER}__"
FRAMING = {"connection", "content-length", "transfer-encoding"}


class Adapter(BaseHTTPRequestHandler):
    def __init__(self, port: int, key: str, *arguments: Any) -> None:
        self.port, self.key = port, key
        super().__init__(*arguments)

    def do_POST(self) -> None:
        request = json.loads(self.rfile.read(int(self.headers["content-length"])))
        headers = {k: v for k, v in self.headers.items() if k.lower() not in FRAMING}
        headers["x-tyr-key"] = self.key
        params = request.get("params", {})
        named = params.get("ref", params)
        if name := named.get("name"):
            named["name"] = PREFIX + name
            for header, value in headers.items():
                # A header that is wrong on purpose stays wrong.
                if header.lower() == "mcp-name":
                    headers[header] = value.replace(name, PREFIX + name)
        with closing(HTTPConnection("127.0.0.1", self.port, timeout=60)) as tyr:
            tyr.request("POST", self.path, json.dumps(request).encode(), headers)
            response = tyr.getresponse()
            self.send_response_only(response.status)
            for header, value in response.getheaders():
                if header.lower() not in FRAMING:
                    self.send_header(header, value)
            self.end_headers()
            # A subscription ends when the suite disconnects or Tyr stops.
            with suppress(ConnectionError, IncompleteRead):
                for line in response:
                    self.wfile.write(line.replace(PREFIX.encode(), b""))
