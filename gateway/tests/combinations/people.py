"""A scripted OpenID provider, and the requests by which `tyr login` and a browser get a key."""

import hashlib
import json
import re
import time
from pathlib import Path

import aiohttp
from aiohttp import web
from token_issuer import encode, key_folder, openssl
from yarl import URL

ISSUER = "company"
CLIENT = "tyr"
MACHINES = ("laptop", "desktop")
VERIFIER = "the-verifier-of-every-login-in-these-tests-0001"


def entry(url):
    """Returns the entry for `admin.oidc`."""
    return {
        "name": ISSUER,
        "issuer": url,
        "client_id": CLIENT,
        "allow_private_addresses": True,
    }


def name_of(row_name):
    return f"{row_name}@example.com"


async def discovery(request):
    url = request.url.origin()
    return web.json_response(
        {
            "issuer": str(url),
            "authorization_endpoint": str(url / "authorize"),
            "token_endpoint": str(url / "token"),
            "jwks_uri": str(url / "jwks"),
        }
    )


async def jwks(_request):
    return web.FileResponse(Path(key_folder().name, "jwks.json"))


async def token(request):
    """The code has the claims about the person, so that the issuer needs no state."""
    now = int(time.time())
    claims = json.loads((await request.post())["code"]) | {
        "iss": str(request.url.origin()),
        "aud": CLIENT,
        "iat": now,
        "exp": now + 600,
    }
    message = ".".join(
        encode(json.dumps(part).encode()) for part in ({"alg": "RS256"}, claims)
    )
    signature = openssl("dgst -sha256 -sign key", key_folder().name, message.encode())
    return web.json_response(
        {
            "token_type": "Bearer",
            "access_token": "unused",
            "id_token": f"{message}.{encode(signature)}",
        }
    )


ISSUER_ROUTES = [
    web.get("/.well-known/openid-configuration", discovery),
    web.get("/jwks", jwks),
    web.post("/token", token),
]


async def log_in(node, row_name):
    """Returns the values of the keys of a row's person by their names, one for each machine."""
    async with aiohttp.ClientSession(
        node.admin_url,
        headers={"origin": node.admin_url},
        cookie_jar=aiohttp.CookieJar(unsafe=True),
        raise_for_status=True,
    ) as browser:
        await sign_in(browser, row_name)
        keys = [await fetch_key(browser, machine) for machine in MACHINES]
    return {key["name"]: key["value"] for key in keys}


async def sign_in(browser, row_name):
    async with browser.get(f"/session/oidc/{ISSUER}", allow_redirects=False) as start:
        asked = URL(start.headers["location"]).query
    claims = {
        "sub": row_name,
        "email": name_of(row_name),
        "email_verified": True,
        "groups": [row_name],
        "nonce": asked["nonce"],
    }
    query = {"state": asked["state"], "code": json.dumps(claims)}
    async with browser.get("/session/callback", params=query, allow_redirects=False):
        pass


async def fetch_key(browser, machine):
    form = {
        "device": machine,
        "state": "unused",
        # Nothing listens there, because the code is read from the response.
        "port": "49152",
        "challenge": encode(hashlib.sha256(VERIFIER.encode()).digest()),
    }
    async with browser.post("/session/login", data=form, allow_redirects=False) as page:
        link = page.headers.get("location") or await page.text()
    grant = {"code": re.search(r"\?code=([^&]+)", link)[1], "verifier": VERIFIER}
    async with browser.post("/session/key", json=grant) as response:
        return await response.json()
