"""Prints the manual's HTTP examples as `examples.jsonl`, with mocks in place of all servers.

Usage: python3 extract_examples.py DOCS_FOLDER
"""

import json
import re
import sys
import tomllib
from pathlib import Path

TABLES = ("listener", "site", "pool", "snippet", "script", "list")
# These keys need a service that has no mock, or have a random effect.
UNSUPPORTED = re.compile(r"\b(discover|url|jwks|openid|agent|mirror|split|source)\b[ .]|\[(login|geo)|asn:|\$\{")
# These keys do not change what happens to a request, or need TLS.
DROPPED = {"tls", "http3", "health", "issuer", "emergency", "redirect_http", "secret"}


def adapt(value, key, targets):
    if isinstance(value, dict):
        if value.get("protocol") == "fastcgi":
            targets = iter(["{php}"])
        return {name: adapt(inner, name, targets) for name, inner in value.items() if name not in DROPPED}
    if key == "targets":
        return [next(targets, "{b}")]
    if isinstance(value, list):
        return [adapt(entry, key, targets) for entry in value]
    if key == "php" and ":" in str(value):
        return "{php}"
    if key == "file":
        return "{files}/" + ("tag.lua" if value.endswith(".lua") else "addresses.txt")
    if key in ("allow", "deny") and value.startswith("10."):
        return "127.0.0.2"
    return {"root": "{files}/www", "users": "{files}/users"}.get(key, value)


def toml(value):
    if isinstance(value, dict):
        return "{ " + ", ".join(f"{json.dumps(name)} = {toml(inner)}" for name, inner in value.items()) + " }"
    if isinstance(value, list):
        return "[" + ", ".join(map(toml, value)) + "]"
    return json.dumps(value)


def example(text):
    if UNSUPPORTED.search(re.sub("#.*", "", text)):
        return None

    config = {name: table for name, table in tomllib.loads(text).items() if name in TABLES}
    listeners = list(config.get("listener", {}).values()) or [{"protocol": "http"}]
    if listeners[0].get("protocol") != "http" or not ("site" in config or "route" in listeners[0]):
        return None

    config["listener"] = {"web": listeners[0] | {"bind": "127.0.0.1:0"}}
    config["site"] = {
        re.sub(r"^https?://|:\d+$", "", address): site | {"listener": "web"}
        for address, site in config.get("site", {}).items()
    }
    for script in config.get("script", {}).values():
        script["cpu_time"] = "1s"
    config = adapt(config, "", iter(["{a}"]))

    hosts = list(config["site"]) + re.findall(r'when.*host = "(.*?)"', text)
    paths = [path.replace("**", "x") for path in re.findall(r'path = "(/.*?)"', text)]
    return {
        "host": (hosts or ["example.test"])[-1].replace("*", "a"),
        "urls": list(dict.fromkeys(["/", "/x", "/index.php/x", *paths])),
        "config": "".join(f"{name} = {toml(table)}\n" for name, table in config.items() if table),
    }


for page in sorted(Path(sys.argv[1]).rglob("*.md")):
    for block in re.findall(r"^```toml\n(.*?)^```", page.read_text(), re.S | re.M):
        if found := example(block):
            print(json.dumps(found))
