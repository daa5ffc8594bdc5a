"""Records what a release gives to browsers: session and logout cookies, and the cookie and `state` of a login that has begun.

    unshare --net python3 tests/compat/record_login.py BINARY OUTPUT_FOLDER

Runs BINARY with OUTPUT_FOLDER/evenkeel.toml against a mock provider. The values expire some time after they were
issued, so libfaketime sets the clock of BINARY a century ahead.
"""

import base64, http.client, http.server, json, pathlib, subprocess, sys, tempfile, threading, time, urllib.parse
from typing import Any

ISSUER = "http://127.0.0.1:8007"
CLOCK_OFFSET_S = 100 * 365 * 86400
# With the rules of the configuration, a session keeps these claims in each of the ways that it has.
USER = {"sub": "anna", "email": "anna@a.test", "roles": ["read", "write"], "groups": [f"group-{n}" for n in range(30)]}
BROWSERS = [{"host": "staff.test", "x-forwarded-proto": "https"}, {"host": "guests.test", "x-forwarded-proto": "http"}]

# The provider's bodies by path, and the last PKCE verifier that it has received.
responses: dict[str, Any] = {
    "/.well-known/openid-configuration": {
        "issuer": ISSUER,
        "authorization_endpoint": f"{ISSUER}/authorize",
        "token_endpoint": f"{ISSUER}/token",
        "jwks_uri": f"{ISSUER}/keys",
        "end_session_endpoint": f"{ISSUER}/logout",
    }
}


class Provider(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response_only(200)
        self.end_headers()
        self.wfile.write(json.dumps(responses.get(self.path)).encode())

    def do_POST(self) -> None:
        form = self.rfile.read(int(self.headers["content-length"])).decode()
        responses["verifier"] = dict(urllib.parse.parse_qsl(form))["code_verifier"]
        self.do_GET()


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def openssl(work: pathlib.Path, arguments: str) -> bytes:
    return subprocess.check_output(["openssl", *arguments.split()], cwd=work)


def id_token(work: pathlib.Path, nonce: str) -> str:
    """A token that is valid on both clocks."""
    claims = {**USER, "iss": ISSUER, "aud": "lb", "nonce": nonce, "iat": 1_700_000_000, "exp": int(time.time()) + 2 * CLOCK_OFFSET_S}
    signed = encode(b'{"alg":"EdDSA"}') + "." + encode(json.dumps(claims).encode())
    (work / "signed").write_text(signed)
    return signed + "." + encode(openssl(work, "pkeyutl -sign -inkey key -rawin -in signed"))


def get(path: str, headers: dict[str, str]) -> http.client.HTTPMessage:
    client = http.client.HTTPConnection("127.0.0.1", 8080, timeout=30)
    client.request("GET", path, headers=headers)
    return client.getresponse().headers


def log_in(work: pathlib.Path, headers: dict[str, str]) -> dict[str, Any]:
    begun = get("/page?a=1", headers)
    cookie = begun["set-cookie"].split(";")[0]
    asked = dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(begun["location"]).query))

    responses["/token"] = {"id_token": id_token(work, asked["nonce"]), "access_token": "access", "token_type": "Bearer"}
    callback = f"{urllib.parse.urlsplit(asked['redirect_uri']).path}?code=1&state={asked['state']}"
    completed = get(callback, {**headers, "cookie": cookie})
    session, hint = (line.split(";")[0] for line in completed.get_all("set-cookie"))
    logout = urllib.parse.urlsplit(callback).path.replace("callback", "logout")

    paths = ("/denied", "/missing", "/unverified")
    reasons = {path: get(path, {**headers, "cookie": session})["x-evenkeel-reason"] for path in paths}
    return {
        "headers": headers,
        "cookie": cookie,
        "callback": callback,
        "provider": dict(responses),
        "location": completed["location"],
        "session": session,
        "reasons": reasons,
        "logout": {"path": logout, "cookie": hint, "location": get(logout, {**headers, "cookie": hint})["location"]},
    }


def main(binary: pathlib.Path, output: pathlib.Path, work: pathlib.Path) -> None:
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    openssl(work, "genpkey -algorithm ed25519 -out key")
    point = encode(openssl(work, "pkey -in key -pubout -outform DER")[-32:])
    responses["/keys"] = {"keys": [{"kty": "OKP", "crv": "Ed25519", "x": point}]}
    threading.Thread(target=http.server.ThreadingHTTPServer(("127.0.0.1", 8007), Provider).serve_forever, daemon=True).start()

    environment = {
        "CLIENT_SECRET": "c" * 32,
        "SECRET": "s" * 32,
        "LD_PRELOAD": subprocess.check_output(["faketime", "-m", "now", "printenv", "LD_PRELOAD"], text=True).strip(),
        "FAKETIME": f"+{CLOCK_OFFSET_S // 86400}d",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
    }
    process = subprocess.Popen([binary, "run", output / "evenkeel.toml"], cwd=work, env=environment)
    try:
        time.sleep(3)
        browsers = [log_in(work, {**headers, "accept": "text/html"}) for headers in BROWSERS]
    finally:
        process.kill()
    (output / "browsers.json").write_text(json.dumps(browsers, indent=1) + "\n")


with tempfile.TemporaryDirectory() as folder:
    main(*(pathlib.Path(path).resolve() for path in (sys.argv[1], sys.argv[2], folder)))
