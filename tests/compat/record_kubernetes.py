"""Records the Service that a release of `evenkeel-kubernetes` writes for a Gateway.

    unshare --net python3 tests/compat/record_kubernetes.py BINARY OUTPUT_FOLDER

Runs BINARY against a mock of the API server. The result has the objects that it read, and then that Service.
"""

import http.server, json, pathlib, queue, subprocess, sys, tempfile, threading

CONFIG = """\
admin.bind = "127.0.0.1:9900"
kubernetes = { kubeconfig = "kubeconfig", gateway_class = "ours", address_from = "edge/ek", gateway_services = {} }
"""
KUBECONFIG = {
    "current-context": "mock",
    "clusters": [{"name": "mock", "cluster": {"server": "http://127.0.0.1:8001"}}],
    "contexts": [{"name": "mock", "context": {"cluster": "mock"}}],
}
LISTENERS = [{"name": "web", "port": 80, "protocol": "HTTP"}, {"name": "dns", "port": 53, "protocol": "UDP"}]
OBJECTS = {
    "gatewayclasses": {"kind": "GatewayClass", "metadata": {"name": "ours"}, "spec": {"controllerName": "evenkeel/gateway-controller"}},
    "gateways": {"kind": "Gateway", "metadata": {"namespace": "a", "name": "g", "generation": 7}, "spec": {"gatewayClassName": "ours", "listeners": LISTENERS}},
    "services": {"kind": "Service", "metadata": {"namespace": "edge", "name": "ek", "uid": "1"}, "spec": {"selector": {"app": "ek"}}},
}
services = queue.Queue()


class ApiServer(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if "watch=true" in self.path:
            threading.Event().wait()
        if "/leases/" in self.path:
            return self.respond(404, {"status": "Failure", "reason": "NotFound", "code": 404})
        items = [one for plural, one in OBJECTS.items() if f"/{plural}?" in self.path]
        self.respond(200, {"metadata": {"resourceVersion": "1"}, "items": items})

    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["content-length"])))
        self.respond(200, body)
        if body.get("kind") == "Service":
            services.put(body)

    do_PATCH = do_POST

    def respond(self, status, body):
        self.send_response_only(status)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())


def main(binary, output, work):
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    threading.Thread(target=http.server.ThreadingHTTPServer(("127.0.0.1", 8001), ApiServer).serve_forever, daemon=True).start()
    (work / "kubeconfig").write_text(json.dumps(KUBECONFIG))
    (work / "evenkeel.toml").write_text(CONFIG)

    process = subprocess.Popen([binary, "run"], cwd=work, env={})
    try:
        objects = [*OBJECTS.values(), services.get(timeout=30)]
    finally:
        process.kill()
    (output / "gateway-service.json").write_text(json.dumps(objects, indent=1) + "\n")


with tempfile.TemporaryDirectory() as folder:
    main(*(pathlib.Path(path).resolve() for path in (sys.argv[1], sys.argv[2], folder)))
