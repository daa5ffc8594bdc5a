"""Records the file of the history, and the reports that a release derives from it.

    unshare --net python3 tests/compat/record_history.py BINARY OUTPUT_FOLDER

Runs BINARY with OUTPUT_FOLDER/evenkeel.toml. Old rows are deleted, so its clock is a century ahead.
"""

import datetime, pathlib, shutil, time

from recording import CENTURY_DAYS, Proxy, record, running, wait_until, write_json

# The three lengths read the totals of minutes, hours and days.
QUERIES = ["shop.test --last 10m", "shop.test --last 3d", "shop.test --last 60d", "down.test --last 10m --failed"]
SHOP_PATHS = ["/", "/", "/", "/", "/missing", "/missing", "/old"]


def visit(proxy: Proxy) -> None:
    for number, path in enumerate(SHOP_PATHS):
        client = "192.0.2.1" if number % 3 else "2001:db8::1"
        headers = {"x-forwarded-for": client, "user-agent": "compat", "referer": "https://search.test/"}
        assert proxy.get(path, {"host": "shop.test", **headers}).status < 500

    for number in range(1, 7):
        assert proxy.get("/", {"host": "down.test", "x-forwarded-for": f"198.51.100.{number}"}).status >= 500


def main(binary: pathlib.Path, output: pathlib.Path, work: pathlib.Path) -> None:
    config = output / "evenkeel.toml"
    with running(binary, config, work, CENTURY_DAYS) as proxy:
        visit(proxy)
        wait_until("a stored problem", lambda: proxy.query("history down.test")["problems"])
        wait_until("a stored event", lambda: proxy.query("history down.test")["events"])
        time.sleep(3)

    assert [path.name for path in (work / "state/history").iterdir()] == ["history.db"]
    shutil.copy(work / "state/history/history.db", output)

    # The reports come from a second process, which like that of the test has only the file, and the present time.
    until = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=CENTURY_DAYS, minutes=1)
    lines = [f"history {query} --until {until:%Y-%m-%dT%H:%M}:00Z" for query in QUERIES]
    with running(binary, config, work, days_ahead=0) as proxy:
        write_json(output / "reports.json", {line: proxy.query(line) for line in lines})


record(main)
