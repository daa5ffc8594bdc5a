"""Records what a release sends on the peer channel, and its certificate storage.

    unshare --net python3 tests/compat/record_peers.py BINARY OUTPUT_FOLDER STORED_FOLDER

Runs BINARY with OUTPUT_FOLDER/node.toml, and is its peer while it orders a certificate from Pebble, revokes and
replaces it, shares limits and bans, describes its routes, purges its cache, and sends a notification.
"""

import http.client, json, pathlib, shutil, signal, socket, ssl, struct, subprocess, sys, tempfile, time
from concurrent.futures import ThreadPoolExecutor

CERTIFICATES, LIMITS, BANS, DRIFT, PURGES, NOTIFICATIONS, HEARTBEAT = 1, 2, 3, 4, 5, 6, 255
SEED, ROUND, BUDGETS = 0, 1, 2
PURGE_REQUESTS = [{"url": "http://a.test/news?page=2"}, {"url": "/everywhere"}, {"prefix": "a.test/assets/"}, {"tag": "product-42"}, {"prefix": "/"}]
KEY = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"


def connect(port):
    for _ in range(3000):
        try:
            return socket.create_connection(("127.0.0.1", port), timeout=30)
        except ConnectionRefusedError:
            time.sleep(0.01)
    raise TimeoutError(f"nothing listens on port {port}")


def request(port, method, path, body=None, source="127.0.0.1"):
    client = http.client.HTTPConnection("127.0.0.1", port, source_address=(source, 0))
    client.request(method, path, body and json.dumps(body), {"content-type": "application/json"})
    response = client.getresponse()
    assert response.status < 300, response.read()
    return response.read()


class Peer:
    """Grants every claim, and keeps all that it receives."""

    def __init__(self, work):
        context = ssl.create_default_context(cafile=work / "ca.pem")
        context.load_cert_chain(work / "node.pem")
        plain = connect(7946)
        plain.sendall(b"EVKL1 P\n")
        self.socket = context.wrap_socket(plain, server_hostname="nodes.test")
        self.socket.sendall(struct.pack(">BBQB", 1, 0b1111110, 1, 3) + b"lb2")
        self.reader = self.socket.makefile("rb")
        hello = self.reader.read(11)
        self.hello = hello + self.reader.read(hello[-1])
        self.frames = []

    def send(self, topic, message):
        self.socket.sendall(struct.pack(">BI", topic, len(message)) + message)

    def receive_until(self, awaited_topic, is_awaited):
        while True:
            topic, length = struct.unpack(">BI", self.reader.read(5))
            message = self.reader.read(length)
            self.send(HEARTBEAT, b"")
            if topic != HEARTBEAT:
                self.frames.append({"topic": topic, **({"hex": message.hex()} if topic == LIMITS else {"text": message.decode()})})
            if topic == CERTIFICATES:
                self.respond(json.loads(message))
            if topic == DRIFT and (header := json.loads(message).get("Header")):
                # A node sends its routes only to a peer of the same version with another digest.
                self.send(DRIFT, json.dumps({"Header": {**header, "digest": 0, "count": 0}}).encode())
            if topic == awaited_topic and is_awaited(message):
                return

    def send_purge_message(self, **message):
        self.send(PURGES, b"\x01" + json.dumps(message).encode())

    def respond(self, message):
        match message["body"]:
            case {"signal": {"claim": attempt}}:
                body = {"signal": {"grant": attempt}}
            case {"barrier": number}:
                body = {"acknowledgement": number}
            case _:
                return
        self.send(CERTIFICATES, json.dumps({**message, "body": body}).encode())


def converse(peer, background):
    is_order_complete = lambda message: b'"shop.example.com"' in message and b'"release"' in message
    peer.receive_until(CERTIFICATES, is_order_complete)

    # Requests that wait for the peer run in the background.
    revocation = background.submit(request, 9900, "POST", "/api/v1/certificates/shop.example.com/revoke")
    peer.receive_until(CERTIFICATES, is_order_complete)
    assert json.loads(revocation.result())["replaced"]

    # The oldest seed wins, so this one is adopted now, and by every process that gets the recording.
    seed = lambda wants_budgets: struct.pack(">B4Q", SEED, 7, 1, 0, wants_budgets)
    peer.send(LIMITS, seed(False))
    peer.receive_until(LIMITS, lambda message: message[:17] == seed(False)[:17])

    # The recording has the first client only in the budgets, and the second only in a round.
    request(8080, "GET", "/", source="127.0.1.1")
    peer.receive_until(LIMITS, lambda message: message[0] == ROUND)
    peer.frames.pop()
    peer.send(LIMITS, seed(True))
    peer.receive_until(LIMITS, lambda message: message[0] == BUDGETS)
    request(8080, "GET", "/", source="127.0.1.2")
    peer.receive_until(LIMITS, lambda message: message[0] == ROUND)

    for ban in ({"network": "192.0.2.0/24"}, {"network": "2001:db8::/48", "listener": "web"}):
        request(9900, "POST", "/api/v1/bans", {**ban, "expires_in_s": 86400})
        peer.receive_until(BANS, lambda message: ban["network"].encode() in message)

    peer.send_purge_message(type="applied", number=0)
    for number, body in enumerate(PURGE_REQUESTS, 1):
        purge = background.submit(request, 9900, "POST", "/api/v1/cache/purge", body)
        peer.receive_until(PURGES, lambda message: json.loads(message[1:])["type"] == "purge")
        peer.send_purge_message(type="applied", number=number)
        assert json.loads(purge.result())["confirmed_nodes"] == ["lb2"]
    peer.send_purge_message(type="purge", number=1, kind="tag", text="other")
    peer.receive_until(PURGES, lambda message: json.loads(message[1:]) == {"type": "applied", "number": 1})
    assert any(frame["topic"] == DRIFT and "Objects" in frame["text"] for frame in peer.frames)


def reject_reload(peer, process, work):
    """Causes a problem, and returns the notification about it."""
    config = (work / "node.toml").read_text()
    (work / "node.toml").write_text("unknown_key = 1")
    process.send_signal(signal.SIGHUP)
    peer.receive_until(NOTIFICATIONS, lambda message: json.loads(message)["problems"].get("reload-rejected "))
    (work / "node.toml").write_text(config)
    return json.loads((work / "notifications").read_text().splitlines()[-1])


def main(binary, output, stored, work):
    assert [name for _, name in socket.if_nameindex() if name.startswith("e")] == [], "use a new network namespace"
    subprocess.run(
        f"ip link set lo up && openssl req -x509 {KEY} -subj /CN=ca -addext keyUsage=keyCertSign -keyout ca.key -out ca.pem"
        f" && openssl req -x509 {KEY} -subj /CN=node -CA ca.pem -CAkey ca.key -keyout key -out crt"
        " -addext subjectAltName=DNS:nodes.test,IP:127.0.0.1 -addext basicConstraints=CA:FALSE && cat crt key > node.pem",
        shell=True, check=True, cwd=work, capture_output=True,
    )
    settings = {"listenAddress": "127.0.0.1:14000", "certificate": "crt", "privateKey": "key", "certificateValidityPeriod": 100 * 365 * 86400}
    (work / "pebble.json").write_text(json.dumps({"pebble": settings}))
    (work / "node.toml").write_text((output / "node.toml").read_text().replace("{state}", str(work)))

    environment = {"PEBBLE_VA_ALWAYS_VALID": "1", "PEBBLE_VA_NOSLEEP": "1", "PEBBLE_WFE_NONCEREJECT": "0"}
    processes = [subprocess.Popen([shutil.which("pebble"), "-config", "pebble.json"], cwd=work, env=environment)]
    try:
        connect(14000).close()
        processes.append(subprocess.Popen([binary, "run", "node.toml"], cwd=work))
        peer = Peer(work)
        converse(peer, ThreadPoolExecutor())
        certificate = json.loads(request(9900, "GET", "/api/v1/certificates"))[0]
        notification = reject_reload(peer, processes[-1], work)
    finally:
        for process in processes:
            process.kill()

    subprocess.run([binary, "certificate", "root", "-c", "node.toml"], cwd=work, check=True, capture_output=True)
    shutil.copytree(work / "certificates", stored / "certificates", ignore=shutil.ignore_patterns(".locks", "*.bak"))
    recording = {"hello": peer.hello.hex(), "frames": peer.frames, "certificate": {key: certificate[key] for key in ("names", "issuer", "ends")}}
    (stored / "certificate.json").write_text(json.dumps(recording["certificate"], indent=1) + "\n")
    (output / "notification.json").write_text(json.dumps(notification, indent=1) + "\n")
    (output / "channel.json").write_text(json.dumps(recording, indent=1) + "\n")


with tempfile.TemporaryDirectory() as folder:
    main(*(pathlib.Path(path).resolve() for path in (*sys.argv[1:4], folder)))
