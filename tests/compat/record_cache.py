"""Records the folder of the cache on disk, and the requests whose responses it has.

    unshare --net python3 tests/compat/record_cache.py BINARY OUTPUT_FOLDER

Runs BINARY with OUTPUT_FOLDER/evenkeel.toml. A response that is dated in the future needs a validation, so the clock of
BINARY is set back a year, and the responses are fresh for 68 years. Each body repeats one line, which git compresses.
"""

import http.server, pathlib, shutil, socketserver, struct, threading
from dataclasses import asdict, dataclass, field

from recording import Proxy, record, running, wait_until, write_json

MIB = 1 << 20
LIFETIME = "public, max-age=2147483647"
FILLERS = 1000
FASTCGI_END_REQUEST, FASTCGI_STDIN, FASTCGI_STDOUT = 3, 5, 6


@dataclass
class Exchange:
    """The response's body is `line`, repeated up to `length`. The request asks for the part from `offset` on."""

    path: str
    line: str
    headers: dict[str, str] = field(default_factory=dict)
    length: int = 100
    offset: int = 0
    status: int = 200
    response_headers: dict[str, str] = field(default_factory=dict)
    is_purged: bool = False

    def __post_init__(self) -> None:
        self.headers = {"host": "a.test", **self.headers}
        self.response_headers = {"cache-control": LIFETIME, "etag": f'"{self.line}"', **self.response_headers}
        if self.offset:
            self.headers["range"] = f"bytes={self.offset}-"
            self.status = 206

    def body(self) -> bytes:
        return (f"{self.line}\n".encode() * self.length)[: self.length]


VARY = {"vary": "accept-language"}
EXCHANGES = [
    Exchange("/small?page=1", "small"),
    Exchange("/small?page=1", "secure", {"x-forwarded-proto": "https"}),
    Exchange("/small?page=1", "authorized", {"authorization": "Bearer throwaway"}),
    Exchange("/empty", "empty", length=0),
    Exchange("/missing", "missing", status=404),
    Exchange("/vary", "german", {"accept-language": "de"}, response_headers=VARY),
    Exchange("/vary", "french", {"accept-language": "fr"}, response_headers=VARY),
    Exchange("/vary", "no-language", response_headers=VARY),
    Exchange("/large", "two-blocks", length=MIB + 100),
    Exchange("/partial", "last-of-three-blocks", length=2 * MIB + 100, offset=2 * MIB),
    Exchange("/blocks/one", "one-block", length=2000),
    Exchange("/custom/page?utm_source=a&id=1", "first-tenant", {"x-customer": "first"}),
    Exchange("/custom/page?utm_source=a&id=1", "second-tenant", {"x-customer": "second", "cookie": "theme=dark"}),
    Exchange("/php/page?id=1", "php"),
    Exchange("/", "site", {"host": "site.test"}),
    Exchange("/", "site-with-cookie", {"host": "site.test", "cookie": "theme=dark"}),
    Exchange("/assets/a.css", "route-of-site", {"host": "site.test"}),
    Exchange("/tagged/kept", "other-tag", response_headers={"cache-tag": "product-7"}),
    Exchange("/tagged/purged", "purged-by-tag", response_headers={"cache-tag": "product-42"}, is_purged=True),
    Exchange("/old/page", "purged-by-prefix", is_purged=True),
]
PURGES = ["--tag product-42", "--prefix a.test/old/"]

# The last exchange is the one that the targets respond to.
requested: list[Exchange] = []


class Origin(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        exchange = requested[-1]
        self.send_response_only(exchange.status)
        for name, value in exchange.response_headers.items():
            self.send_header(name, value)
        if exchange.offset:
            self.send_header("content-range", f"bytes {exchange.offset}-{exchange.length - 1}/{exchange.length}")
        self.send_header("content-length", str(exchange.length - exchange.offset))
        self.end_headers()

        self.wfile.write(exchange.body()[exchange.offset :])


class Php(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        kind = 0
        while kind != FASTCGI_STDIN:
            _, kind, request_id, length, padding = struct.unpack(">BBHHBx", self.rfile.read(8))
            self.rfile.read(length + padding)

        exchange = requested[-1]
        head = "".join(f"{name}: {value}\r\n" for name, value in exchange.response_headers.items())
        output = f"{head}\r\n".encode() + exchange.body()
        for kind, content in ((FASTCGI_STDOUT, output), (FASTCGI_STDOUT, b""), (FASTCGI_END_REQUEST, bytes(8))):
            self.wfile.write(struct.pack(">BBHHBx", 1, kind, request_id, len(content), 0) + content)


def fetch(proxy: Proxy, exchange: Exchange) -> None:
    requested.append(exchange)
    response = proxy.get(exchange.path, exchange.headers)
    assert (response.status, response.body) == (exchange.status, exchange.body()[exchange.offset :]), exchange


def wait_loaded(proxy: Proxy) -> None:
    wait_until("the folder", lambda: proxy.query("status")["cache"].get("disk", {}).get("loading") is False)


def main(binary: pathlib.Path, output: pathlib.Path, work: pathlib.Path) -> None:
    for name, handler in (("origin.sock", Origin), ("php.sock", Php)):
        server = socketserver.ThreadingUnixStreamServer(str(work / name), handler)
        threading.Thread(target=server.serve_forever, daemon=True).start()

    folder = work / "folder"

    def count_objects() -> int:
        return sum(path.is_file() for path in (folder / "evenkeel-objects").rglob("*"))

    def count_purges() -> int:
        return (folder / "evenkeel-journal").read_bytes().count(b"\npurge ")

    with running(binary, output / "evenkeel.toml", work, days_ahead=-365) as proxy:
        wait_loaded(proxy)
        fillers = [Exchange(f"/filler/{number}", "filler") for number in range(FILLERS)]
        for exchange in EXCHANGES + fillers:
            fetch(proxy, exchange)
        wait_until("the files", lambda: count_objects() == len(EXCHANGES) + FILLERS)

    # A new process has no responses in memory, so only a search finds the files that a purge covers. After a long
    # search, the next one is delayed, and the last purges stay in the journal.
    with running(binary, output / "evenkeel.toml", work, days_ahead=-365) as proxy:
        wait_loaded(proxy)
        proxy.command("cache purge --prefix a.test/filler/")
        wait_until("the end of the search", lambda: count_purges() == 0)

        for purge in PURGES:
            proxy.command(f"cache purge {purge}")

    assert count_objects() == len(EXCHANGES), count_objects()
    assert count_purges() == len(PURGES), count_purges()
    shutil.copytree(folder, output / "folder")
    write_json(output / "exchanges.json", [asdict(exchange) for exchange in EXCHANGES])


record(main)
