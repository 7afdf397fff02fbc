"""Stand-ins for the systems of a company. `commands.sh` runs them in the network namespace of a page.

- `serve`: an OpenID Connect issuer with one account, and a webhook that prints each message.
- `browse`: reads the output of `tyr login`, opens its page and signs in.
"""

import json
import secrets
import sys
import time
from html.parser import HTMLParser
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlencode, urljoin, urlsplit

import httpx
import jwt
from cryptography.hazmat.primitives.asymmetric import ec
from jwt.algorithms import ECAlgorithm

ADDRESS = ("127.0.0.1", 9100)
ISSUER = f"http://{ADDRESS[0]}:{ADDRESS[1]}"
ACCOUNT = {
    "sub": "1001",
    "email": "ann@example.com",
    "email_verified": True,
    "groups": ["eng-search"],
}
KEY = ec.generate_private_key(ec.SECP256R1())

# The parameters of each authorization request, by its code.
authorizations: dict[str, dict[str, str]] = {}


def id_token(authorization: dict[str, str]) -> str:
    now = int(time.time())
    claims = ACCOUNT | {
        "iss": ISSUER,
        "aud": authorization["client_id"],
        "nonce": authorization["nonce"],
        "iat": now,
        "exp": now + 300,
    }
    return jwt.encode(claims, KEY, "ES256", headers={"kid": "main"})


class Handler(BaseHTTPRequestHandler):
    """Serves the issuer and the webhook."""

    def do_GET(self) -> None:
        url = urlsplit(self.path)
        match url.path:
            case "/.well-known/openid-configuration":
                self.send_json(
                    issuer=ISSUER,
                    authorization_endpoint=f"{ISSUER}/authorize",
                    token_endpoint=f"{ISSUER}/token",
                    jwks_uri=f"{ISSUER}/keys",
                )
            case "/keys":
                key = ECAlgorithm.to_jwk(KEY.public_key(), as_dict=True)
                self.send_json(keys=[key | {"kid": "main", "alg": "ES256"}])
            case "/authorize":
                self.authorize(dict(parse_qsl(url.query)))
            case _:
                self.send_error(404)

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["content-length"])).decode()
        match self.path:
            case "/token":
                token = id_token(authorizations.pop(dict(parse_qsl(body))["code"]))
                self.send_json(token_type="Bearer", access_token="-", id_token=token)
            case "/webhook":
                print(f"message: {json.loads(body)['text']}", flush=True)
                self.send_json()
            case _:
                self.send_error(404)

    def authorize(self, request: dict[str, str]) -> None:
        """Redirects at once, as for a person who already has a session at the issuer."""
        code = secrets.token_hex()
        authorizations[code] = request
        query = urlencode({"code": code, "state": request["state"]})
        self.send_response(302)
        self.send_header("location", f"{request['redirect_uri']}?{query}")
        self.end_headers()

    def send_json(self, **fields: object) -> None:
        body = json.dumps(fields).encode()
        self.send_response(200)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        """Keeps requests out of the output, which has only the webhook's messages."""


class Page(HTMLParser):
    """The links and the sign-in form of a page of the console."""

    def __init__(self, response: httpx.Response) -> None:
        super().__init__()
        self.response = response.raise_for_status()
        self.links: list[str] = []
        self.fields: dict[str, str] = {}
        self.feed(response.text)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        attributes = {name: value or "" for name, value in attrs}
        if target := attributes.get({"a": "href", "form": "action"}.get(tag, "")):
            self.links.append(urljoin(str(self.response.url), target))
        elif attributes.get("type") == "hidden":
            self.fields[attributes["name"]] = attributes["value"]

    def link(self, part: str) -> str:
        """Returns the first target of a link or form that contains `part`."""
        found = [link for link in self.links if part in link]
        assert found, f"{self.response.url} has no link to {part}"
        return found[0]


def sign_in(url: str) -> None:
    """Clicks "Continue", "Sign in with", "Continue" and "Return to the command line"."""
    origin = {"origin": urljoin(url, "/").rstrip("/")}
    with httpx.Client(follow_redirects=True, timeout=20) as browser:

        def submit(page: Page) -> Page:
            action = page.link("/session/login")
            return Page(browser.post(action, data=page.fields, headers=origin))

        page = submit(Page(browser.get(url)))
        page = submit(Page(browser.get(page.link("/session/oidc/"))))
        browser.get(page.link("?code=")).raise_for_status()


def browse() -> None:
    for line in sys.stdin:
        print(line, end="", flush=True)
        if line.startswith("http://127."):
            sign_in(line.strip())


def serve() -> None:
    with ThreadingHTTPServer(ADDRESS, Handler) as server:
        print(f"listening on {ISSUER}", flush=True)
        server.serve_forever()


if __name__ == "__main__":
    {"serve": serve, "browse": browse}[sys.argv[1]]()
