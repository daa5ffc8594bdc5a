"""Records every value that a release writes to etcd, and the local copies of its nodes.

    unshare --net python3 tests/compat/record_fleet.py BINARY OUTPUT_FOLDER

Runs BINARY with OUTPUT_FOLDER/node.toml. Needs etcd and etcdctl.
"""

import base64, contextlib, http.client, http.server, json, pathlib, shutil, socketserver, subprocess, sys, tempfile, threading, time
from collections.abc import Callable, Iterator
from typing import Any

ETCD = "http://127.0.0.1:2379"
SOCKETS = "unix:/proc/self/cwd"
COPY = pathlib.Path("state/deployments/pools.fleet-default.json")
SHARED = f"""\
pool.app.targets = [{{ address = "{SOCKETS}/a.sock", max_connections = 7 }}]
pool.closed.targets = ["{SOCKETS}/a.sock"]
pool.drained.targets = ["{SOCKETS}/a.sock"]
pool.paused.targets = ["{SOCKETS}/a.sock"]
listener.web.route = [
  {{ when.path = "/version", respond = {{ status = 200, body = "first" }} }},
  {{ when.path = "/closed", pool = "closed" }},
  {{ when.path = "/**", pool = "app" }},
]
"""
COMMANDS = [
    "fleet apply first.toml",
    f"deploy app {SOCKETS}/b.sock {SOCKETS}/c.sock {SOCKETS}/d.sock --health /up --canary 10% --for 1s --min-requests 0",
    "fleet apply second.toml",
    f"target drain app {SOCKETS}/c.sock",
    f"target disable app {SOCKETS}/d.sock",
    "maintenance on closed",
    "pool drain drained",
    "pool pause paused --max-wait 1s",
]


class Origin(http.server.BaseHTTPRequestHandler):
    """Responds to probes, and serves the configuration of a fleet with a URL."""

    def do_GET(self) -> None:
        body = pathlib.Path("first.toml").read_bytes()
        self.send_response_only(200)
        self.send_header("content-length", str(len(body)))
        with contextlib.suppress(ConnectionError):
            self.end_headers()
            self.wfile.write(body)


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.02)


def run(binary: pathlib.Path, line: str) -> subprocess.CompletedProcess[bytes]:
    return subprocess.run([binary, *line.split(), "--api", f"{SOCKETS}/admin.sock"], stdout=subprocess.PIPE)


def read_copy() -> dict[str, Any]:
    return json.loads(COPY.read_text())["content"]


@contextlib.contextmanager
def node(binary: pathlib.Path, config: str) -> Iterator[subprocess.Popen[bytes]]:
    pathlib.Path("node.toml").write_text(f'state_dir = "state"\nadmin.bind = "{SOCKETS}/admin.sock"\n{config}')
    process = subprocess.Popen([binary, "run", "node.toml"])
    try:
        time.sleep(3)
        yield process
    finally:
        process.kill()
        process.wait()


def etcdctl(*arguments: str) -> dict[str, Any]:
    return json.loads(subprocess.check_output(["etcdctl", "--endpoints", ETCD, "-w", "json", *arguments]))


def writes() -> Iterator[dict[str, Any]]:
    """All values that etcd has had, in the order of their writes."""
    for revision in range(1, etcdctl("get", "/")["header"]["revision"] + 1):
        for entry in etcdctl("get", "/", "--prefix", f"--rev={revision}").get("kvs", []):
            if entry["mod_revision"] == revision:
                key = base64.b64decode(entry["key"]).decode()
                yield {"key": key, "has_lease": "lease" in entry, "value": json.loads(base64.b64decode(entry["value"]))}


def record_with_etcd(binary: pathlib.Path, output: pathlib.Path, process: subprocess.Popen[bytes]) -> None:
    for line in COMMANDS:
        run(binary, line).check_returncode()
    # A deployment that fails leaves its probes in the node's report.
    assert run(binary, f"deploy app {SOCKETS}/missing.sock --timeout 2s").returncode == 1

    shutil.copyfile(COPY, output / "copy.json")
    recorded = list(writes())

    # Another node may store a configuration that is invalid on this node.
    document = read_copy()["document"]
    document["revision"] += 1
    document["written_ms"] += 1
    document.update(id="other", config_id="other", config_revision=document["revision"], config="unknown = 1")
    etcdctl("put", "/evenkeel/default/shared/document", json.dumps({"version": 1, "content": document}))
    wait_until(lambda: read_copy()["valid_config"])
    shutil.copyfile(COPY, output / "copy-rejected.json")

    process.terminate()
    process.wait()
    recorded += [write for write in writes() if "/stopped/" in write["key"]]
    (output / "etcd.jsonl").write_text("".join(json.dumps(write) + "\n" for write in recorded))


def record_with_url(binary: pathlib.Path, output: pathlib.Path) -> None:
    """Serves a change that fails its trial."""
    wait_until(COPY.exists)
    address = json.loads(run(binary, "status listeners --json").stdout)[0]["bound"][0]

    def send_requests() -> None:
        for _ in range(100):
            with contextlib.closing(http.client.HTTPConnection(address)) as client:
                client.request("GET", "/version")
                client.getresponse().read()

    def is_withdrawn() -> bool:
        send_requests()
        return read_copy()["withdrawn"] is not None

    send_requests()
    pathlib.Path("first.toml").write_text(SHARED.replace("200", "500").replace("first", "broken"))
    wait_until(is_withdrawn)
    shutil.copyfile(COPY, output / "copy-withdrawn.json")


def main(binary: pathlib.Path, output: pathlib.Path) -> None:
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    pathlib.Path("first.toml").write_text(SHARED)
    pathlib.Path("second.toml").write_text(SHARED.replace("first", "second"))
    servers = [socketserver.UnixStreamServer(f"{name}.sock", Origin) for name in "abcd"]
    for server in [*servers, socketserver.TCPServer(("127.0.0.1", 8001), Origin)]:
        threading.Thread(target=server.serve_forever, daemon=True).start()

    config = (output / "node.toml").read_text() + 'node = "lb1"\n'
    etcd = subprocess.Popen(["etcd", "--listen-client-urls", ETCD, "--advertise-client-urls", ETCD], stderr=subprocess.DEVNULL)
    try:
        etcdctl("get", "/", "--dial-timeout=30s", "--command-timeout=30s")
        # With a secret, the node reports its address for peers.
        pathlib.Path("secret").write_text("0123456789abcdef" * 2)
        with node(binary, f'{config}etcd = "{ETCD}"\nsecret.file = "secret"\nbind = "127.0.0.1:9910"') as process:
            record_with_etcd(binary, output, process)
    finally:
        etcd.kill()

    shutil.rmtree("state")
    with node(binary, f'{config}url = "http://127.0.0.1:8001/shared.toml"'.replace("300ms", "3s")):
        record_with_url(binary, output)


paths = [pathlib.Path(path).resolve() for path in sys.argv[1:]]
with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
    main(*paths)
