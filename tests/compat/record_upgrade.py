"""Records the state that a release sends in an upgrade, and the files of targets, deployments and lists that it writes.

    unshare --net python3 tests/compat/record_upgrade.py BINARY OUTPUT_FOLDER STORED_FOLDER

Runs BINARY with OUTPUT_FOLDER/upgrade.toml, sends traffic, and starts an upgrade with this script in place of the new
program. The addresses are fixed because affinity entries contain hashes of them, so it needs its own network namespace.
"""

import base64, http.client, http.server, json, os, pathlib, shutil, socket, stat, subprocess, sys, tempfile, threading, time

BINARY_LABELS = (b"clients", b"preserved", b"relay-part")
BANS = b'{"bans": [{"ip": "127.0.2.1"}, {"ip": "127.0.3.0/24"}, {"ip": "127.0.4.0"}, {"ip": "2001:db8::/48"}]}'
# What the admin API must still report after the upgrade.
PRESERVED = {
    "/api/v1/bans": ["network", "listener", "shared"],
    "/api/v1/certificates": ["names"],
    "/api/v1/listeners": ["name", "errors"],
    "/api/v1/pools": ["name", "draining", "maintenance", "paused", "deployed"],
    "/api/v1/pools/deployed/targets": ["address", "name", "weight", "priority", "max_connections"],
    "/api/v1/pools/discovered/targets": ["address", "name", "weight", "priority", "max_connections"],
    "/api/v1/pools/named/targets": ["resolved", "latency"],
    "/api/v1/pools/silent/targets": ["failures", "latency"],
    "/api/v1/revisions": ["changes", "until"],
    "/api/v1/routes": ["route", "requests", "answers", "latency"],
    "/api/v1/sites": ["name", "state"],
}


def describe(descriptor, label):
    if stat.S_ISREG(os.fstat(descriptor).st_mode):
        return {"kind": "file"}
    with socket.socket(fileno=descriptor) as sock:
        kind = "udp" if sock.type == socket.SOCK_DGRAM else "relay" if label.startswith(b"relay") else "connection"
        if sock.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN):
            kind = "listener"
        return {"kind": kind, "local": "%s:%d" % sock.getsockname()[:2]}


def record(output):
    """Acts as the new process. Writes one JSON line per message, including its own replies."""
    channel, replies, lines = socket.socket(fileno=0), ["prepared\nrelays-1\ncontrol-1", "ready"], []
    while True:
        message, descriptors, _, _ = socket.recv_fds(channel, 65536, 200)
        if not message:
            break
        if message.startswith(b"old-process\n"):
            # A control channel is a dialogue that cannot be replayed; mixed_versions.rs uses a real one.
            os.close(descriptors[0])
            continue
        label, _, rest = message.partition(b"\n")
        line = {"text": label.decode() + "\n", "hex": rest.hex()} if label in BINARY_LABELS else {"text": message.decode()}
        if descriptors:
            line["sockets"] = [describe(descriptor, label) for descriptor in descriptors]
        lines.append(line)
        if label == b"relay":
            replies.append("accepted")
        if label == b"confirm":
            replies.append("serving")
        if label in (b"end", b"relay", b"confirm") and replies:
            lines.append({"reply": replies[0]})
            channel.send(replies.pop(0).encode())
    (output / "upgrade.jsonl").write_text("".join(json.dumps(line) + "\n" for line in lines))


class Origin(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        body = self.server.jwks if self.path == "/jwks" else BANS if self.path == "/bans" else b""
        self.send_response(200)
        self.send_header("x-port", self.server.server_port)
        self.send_header("content-length", len(body))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


def request(port, method="GET", path="/", body=None, source="127.0.0.1", keep_open=None, host=None):
    client = http.client.HTTPConnection("127.0.0.1", port, source_address=(source, 0))
    headers = {"content-type": "application/json"} if method != "GET" else {"host": host} if host else {}
    client.request(method, path, body, headers)
    response = client.getresponse()
    response.body = response.read()
    client.close() if keep_open is None else keep_open.append(client)
    return response


def serve_names():
    """Answers every query for an A record with 127.0.0.1."""
    server = socket.socket(type=socket.SOCK_DGRAM)
    server.bind(("127.0.0.1", 8054))
    while True:
        query, client = server.recvfrom(512)
        question = query[12 : query.index(0, 12) + 5]
        answer = bytes.fromhex("c00c 0001 0001 00000e10 0004 7f000001") if question[-3] == 1 else b""
        server.sendto(query[:2] + bytes([0x81, 0x80, 0, 1, 0, bool(answer), 0, 0, 0, 0]) + question + answer, client)


def start_issuer(work):
    """Serves a key set, and returns a token that it verifies."""
    encode = lambda data: base64.urlsafe_b64encode(data).decode().rstrip("=")
    openssl = lambda arguments: subprocess.check_output(["openssl", *arguments.split()], cwd=work)
    openssl("genpkey -algorithm ed25519 -out issuer")
    key = {"kty": "OKP", "crv": "Ed25519", "x": encode(openssl("pkey -in issuer -pubout -outform DER")[-32:])}
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 8007), Origin)
    server.jwks = json.dumps({"keys": [key]}).encode()
    threading.Thread(target=server.serve_forever, daemon=True).start()
    signed = encode(b'{"alg":"EdDSA"}') + "." + encode(b'{"iss":"test","aud":"test","exp":4102444800}')
    (work / "signed").write_text(signed)
    return signed + "." + encode(openssl("pkeyutl -sign -inkey issuer -rawin -in signed"))


def open_relays(keep_open):
    """Opens a TCP relay that is blocked in both directions, and a WebSocket in the middle of a frame.

    Returns what the access log must say about them, by listener.
    """
    # Small socket buffers, in this namespace only, leave bytes in the proxy.
    for name in ("tcp_rmem", "tcp_wmem"):
        pathlib.Path("/proc/sys/net/ipv4", name).write_text("4096 4096 4096")
    server = socket.create_server(("127.0.0.1", 8006))
    client = socket.create_connection(("127.0.0.1", 8084))
    client.sendall(b"PROXY TCP4 192.0.2.1 192.0.2.2 1 2\r\n")
    target, _ = server.accept()
    for end, word in ((client, b"up"), (target, b"down")):
        end.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 20)
        end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for number in range(200):
            end.sendall(b"%s %d " % (word, number) * 10)
            time.sleep(0.005)
    keep_open += [client, target]
    tcp = {"protocol": "tcp", "pool": "tcp", "proxy": "%s:%d" % client.getsockname()}

    client = socket.create_connection(("127.0.0.1", 8083))
    upgrade = b"connection: upgrade\r\nupgrade: websocket\r\n"
    client.sendall(b"GET /chat?room=1 HTTP/1.1\r\nhost: a.test\r\nuser-agent: compat\r\nx-tenant: acme\r\n" + upgrade + b"\r\n")
    target, _ = server.accept()
    target.recv(4096)
    target.sendall(b"HTTP/1.1 101 Switching Protocols\r\n" + upgrade + b"\r\n\x81\x04hi")
    assert client.recv(4096).startswith(b"HTTP/1.1 101")
    keep_open += [client, target]
    websocket = {"protocol": "http", "pool": "websocket", "route": "chat", "status": 101, "method": "GET", "host": "a.test"}
    return {"tcp": tcp, "routed": {**websocket, "path": "/chat?room=1", "user_agent": "compat", "header_x_tenant": "acme"}}


def deploy():
    """Replaces the target of the pool `deployed`, and adds one that has all attributes."""
    path = "/api/v1/pools/deployed"
    assert request(9900, "POST", f"{path}/deployment", json.dumps({"targets": ["127.0.0.1:8002"]})).status < 300
    while (state := json.loads(request(9900, path=f"{path}/deployment").body)["state"]) != "done":
        assert state != "failed"
        time.sleep(0.1)
    spare = {"address": "127.0.0.1:8003", "name": "spare", "weight": 3, "priority": 1, "max_connections": 7}
    assert request(9900, "POST", f"{path}/targets", json.dumps(spare)).status < 300


def visit_sites():
    """Leaves one site working, and one down."""
    for client in range(1, 7):
        assert request(8087, source=f"127.0.1.{client}", host="working.test").status == 200
        assert request(8087, source=f"127.0.1.{client}", host="down.test").status >= 500


def notified(work):
    """The problems whose start has been sent."""
    messages = map(json.loads, (work / "notifications").read_text().splitlines())
    return [{key: one[key] for key in ("kind", "subject")} for message in messages for one in message["problems"] if one["event"] == "begun"]


def offered_relays(output, logged, connections):
    """Describes the relays in the order of their offers, with the bytes that were in transit."""
    for line in map(json.loads, (output / "upgrade.jsonl").read_text().splitlines()):
        if line.get("text") == "relay-part\n":
            rest, items = bytes.fromhex(line["hex"]), []
            while rest:
                end = 4 + int.from_bytes(rest[:4], "big")
                items.append(rest[4:end].decode("latin-1"))
                rest = rest[end:]
            fields = dict(zip(items[::2], items[1::2]))
            listed = next(one for one in connections if one["id"] == fields["id"])
            log = {"connection": listed["id"], "client": listed["client"], "target": "127.0.0.1:8006", "attempts": 1}
            assert listed["listener"] != "tcp" or fields["target.buffered"] and fields["client.buffered"]
            yield {
                "log": {**log, **logged[listed["listener"]]},
                "bytes_in": int(fields["client.received"]),
                "to_client": fields["target.buffered"],
                "to_target": fields["client.buffered"],
            }


def main(binary, output, stored, work):
    assert [name for _, name in socket.if_nameindex() if name.startswith("e")] == [], "use a new network namespace"
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    for port in (8001, 8002, 8003):
        threading.Thread(target=http.server.ThreadingHTTPServer(("127.0.0.1", port), Origin).serve_forever, daemon=True).start()
    udp_target, udp_client = socket.socket(type=socket.SOCK_DGRAM), socket.socket(type=socket.SOCK_DGRAM)
    udp_target.bind(("127.0.0.1", 8053))
    udp_client.bind(("127.0.0.1", 7000))
    threading.Thread(target=serve_names, daemon=True).start()
    token = start_issuer(work)
    # A reload removes the first lines, which leaves a revision with a script.
    (work / "old.lua").write_text("function envoy_on_request(handle) end")
    (work / "upgrade.toml").write_text('grace = "7s"\nscript.old.file = "old.lua"\n' + (output / "upgrade.toml").read_text())
    (work / "targets.toml").write_text(
        'targets = ["127.0.0.1:8001", { address = "127.0.0.1:8002", name = "backup", weight = 3, priority = 1, max_connections = 7 }]'
    )
    subprocess.run(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 36500 -subj /CN=a.test"
        " -addext subjectAltName=DNS:a.test -addext basicConstraints=CA:FALSE -keyout key -out crt && cat crt key > a.pem",
        shell=True, check=True, cwd=work, capture_output=True,
    )
    program = work / "evenkeel"
    program.symlink_to(binary)
    process = subprocess.Popen([program, "run", "-c", "upgrade.toml"], cwd=work, env={**os.environ, "RECORD_TO": str(output)})
    try:
        time.sleep(2)
        shutil.copy(output / "upgrade.toml", work)
        assert request(9900, "POST", "/api/v1/reload").status == 200
        clients = {f"127.0.1.{n}": int(request(8080, source=f"127.0.1.{n}").getheader("x-port")) for n in range(1, 13)}
        idle = []
        cookie = request(8081, keep_open=idle).getheader("set-cookie")
        for _ in range(10):
            request(8082)
        for address, state in (("127.0.0.1:8002", "disabled"), ("127.0.0.1:8003", "draining")):
            assert request(9900, "PATCH", f"/api/v1/pools/probed/targets/{address}", json.dumps({"state": state})).status == 200
        for pool, key in (("closed", "maintenance"), ("drained", "draining")):
            assert request(9900, "PATCH", f"/api/v1/pools/{pool}", json.dumps({key: True})).status == 200
        assert request(9900, "POST", "/api/v1/pools/paused/pause", json.dumps({"max_wait_s": 1})).status == 200
        deploy()
        ban = {"network": "198.51.100.0/24", "listener": "web", "expires_in_s": 86400}
        assert request(9900, "POST", "/api/v1/bans", json.dumps(ban)).status < 300
        udp_client.sendto(b"ping", ("127.0.0.1", 5353))
        _, mapping = udp_target.recvfrom(10)
        with socket.create_server(("127.0.0.1", 8005)):
            assert [request(8083, path=path).status for path in ("/limited", "/limited", "/slow")] == [200, 429, 504]
        visit_sites()
        # A problem is sent once it has lasted for three seconds.
        time.sleep(8)
        logged = open_relays(idle)
        time.sleep(1)
        shutil.copy(work / "state/bans.list.txt", stored)
        shutil.copy(work / "state/discovered.targets.json", stored)
        shutil.copy(work / "state/deployments/pools.json", stored / "deployments.json")
        observed = {"clients": clients, "set_cookie": cookie, "udp_mapping": "%s:%d" % mapping, "token": token, "notified": notified(work)}
        read = lambda path: json.loads(request(9900, path=path).body)
        observed["api"] = {path: [{key: one[key] for key in keys if one.get(key) is not None} for one in read(path)] for path, keys in PRESERVED.items()}
        # The route of the WebSocket counts it only when it is handed over.
        observed["api"]["/api/v1/routes"][3] = {"route": "chat"}
        connections = read("/api/v1/connections")
        program.unlink()
        program.write_text(f'#!/bin/sh\nexec "{sys.executable}" "{os.path.abspath(__file__)}"\n')
        program.chmod(0o755)
        assert request(9900, "POST", "/api/v1/upgrade").status == 200
        process.wait(30)
        time.sleep(1)
        observed["relays"] = list(offered_relays(output, logged, connections))
        (output / "upgrade-observed.json").write_text(json.dumps(observed, indent=2) + "\n")
    finally:
        process.kill()


if "RECORD_TO" in os.environ:
    record(pathlib.Path(os.environ["RECORD_TO"]))
else:
    with tempfile.TemporaryDirectory() as folder:
        main(*(pathlib.Path(path).resolve() for path in (*sys.argv[1:4], folder)))
