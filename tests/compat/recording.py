"""Runs a release with a shifted clock, for the scripts whose recordings must not expire."""

import contextlib, http.client, json, pathlib, subprocess, sys, tempfile, time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

CENTURY_DAYS = 36500
ADMIN = "unix:/proc/self/cwd/admin.sock"


@dataclass
class Response:
    status: int
    headers: http.client.HTTPMessage
    body: bytes


@dataclass
class Proxy:
    binary: pathlib.Path
    work: pathlib.Path
    environment: dict[str, str]
    address: str = ""

    def command(self, line: str) -> bytes:
        return subprocess.check_output([self.binary, *line.split()], cwd=self.work, env=self.environment)

    def query(self, line: str) -> Any:
        return json.loads(self.command(f"{line} --json"))

    def get(self, path: str, headers: dict[str, str]) -> Response:
        with contextlib.closing(http.client.HTTPConnection(self.address, timeout=30)) as client:
            client.putrequest("GET", path, skip_host=True, skip_accept_encoding=True)
            for name, value in headers.items():
                client.putheader(name, value)
            client.endheaders()

            response = client.getresponse()
            return Response(response.status, response.headers, response.read())


def wait_until(what: str, is_done: Callable[[], object]) -> None:
    deadline = time.monotonic() + 60
    while not is_done():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.05)


@contextlib.contextmanager
def running(binary: pathlib.Path, config: pathlib.Path, work: pathlib.Path, days_ahead: int) -> Iterator[Proxy]:
    """Runs a copy of `config` in `work`, and ends with a regular shutdown."""
    (work / "evenkeel.toml").write_text(f'admin.bind = "{ADMIN}"\n{config.read_text()}')
    environment = {
        "EVENKEEL_ADMIN": ADMIN,
        "SECRET": "s" * 32,
        "LD_PRELOAD": subprocess.check_output(["faketime", "-m", "now", "printenv", "LD_PRELOAD"], text=True).strip(),
        "FAKETIME": f"{days_ahead:+}d",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
    }
    proxy = Proxy(binary, work, environment)
    (work / "admin.sock").unlink(missing_ok=True)

    process = subprocess.Popen([binary, "run", "evenkeel.toml"], cwd=work, env=environment)
    try:
        wait_until("the admin API", (work / "admin.sock").exists)
        proxy.address = proxy.query("status listeners")[0]["bound"][0]
        yield proxy
    finally:
        process.terminate()
    assert process.wait(60) == 0


def write_json(path: pathlib.Path, value: object) -> None:
    path.write_text(json.dumps(value, indent=1) + "\n")


def record(main: Callable[[pathlib.Path, pathlib.Path, pathlib.Path], None]) -> None:
    """Calls `main` with the binary and the output folder of the command line, and a temporary folder."""
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    with tempfile.TemporaryDirectory() as folder:
        main(*(pathlib.Path(path).resolve() for path in (sys.argv[1], sys.argv[2], folder)))
