"""Records the file with the problems that each receiver has got, the sites in trouble, and the mutes.

    unshare --net python3 tests/compat/record_notifications.py BINARY OUTPUT_FOLDER

Runs BINARY with OUTPUT_FOLDER/evenkeel.toml. Mutes expire, so its clock is a century ahead.
"""

import pathlib, shutil, time

from recording import CENTURY_DAYS, record, running, wait_until, write_json

RECEIVERS = ["main", "on-call"]


def main(binary: pathlib.Path, output: pathlib.Path, work: pathlib.Path) -> None:
    with running(binary, output / "evenkeel.toml", work, CENTURY_DAYS) as proxy:
        proxy.command("notify mute muted.test --for 30d")
        for host in ("down.test", "muted.test"):
            for _ in range(6):
                assert proxy.get("/", {"host": host}).status >= 500

        wait_until("the messages", lambda: all((work / name).exists() for name in RECEIVERS))
        time.sleep(3)
        mutes = proxy.query("status")["mutes"]

    shutil.copy(work / "state/deployments/pools.notifications.json", output)
    write_json(output / "mutes.json", mutes)


record(main)
