"""Records puzzles of a challenge, their solutions, and the passes that these earn.

    unshare --net python3 tests/compat/record_challenge.py BINARY OUTPUT_FOLDER

Runs BINARY with OUTPUT_FOLDER/evenkeel.toml. Puzzles and passes expire, so its clock is a century ahead.
"""

import hashlib, itertools, pathlib, re

from recording import CENTURY_DAYS, Proxy, record, running, write_json


def solve(page: str) -> str:
    """Does what the script of the page does."""
    data = dict(re.findall(r'data-([a-z-]+)="([^"]*)"', page))

    def solves(number: int) -> bool:
        digest = hashlib.pbkdf2_hmac("sha256", data["puzzle"].encode(), str(number).encode(), int(data["iterations"]), 4)
        return int.from_bytes(digest, "big") >> (32 - int(data["zero-bits"])) == 0

    numbers = itertools.islice(filter(solves, itertools.count()), int(data["numbers"]))
    return ".".join([data["puzzle"], *map(str, numbers)])


def earn_pass(proxy: Proxy, host: str) -> dict[str, str]:
    headers = {"host": host, "accept": "text/html"}
    solution = solve(proxy.get("/", headers).body.decode())

    solved = proxy.get("/", {**headers, "x-evenkeel-solution": solution})
    cookie = solved.headers["set-cookie"].split(";")[0]
    assert proxy.get("/", {**headers, "cookie": cookie}).status == 204
    return {"host": host, "solution": solution, "cookie": cookie}


def main(binary: pathlib.Path, output: pathlib.Path, work: pathlib.Path) -> None:
    with running(binary, output / "evenkeel.toml", work, CENTURY_DAYS) as proxy:
        write_json(output / "browsers.json", [earn_pass(proxy, host) for host in ("own.test", "shared.test")])


record(main)
