"""Records the file with an operator's bans.

    unshare --net python3 tests/compat/record_bans.py BINARY OUTPUT_FOLDER

Runs BINARY with OUTPUT_FOLDER/evenkeel.toml. Bans expire, so its clock is a century ahead.
"""

import pathlib, shutil

from recording import CENTURY_DAYS, record, running, write_json


def main(binary: pathlib.Path, output: pathlib.Path, work: pathlib.Path) -> None:
    with running(binary, output / "evenkeel.toml", work, CENTURY_DAYS) as proxy:
        for arguments in ("127.0.2.0/24", "2001:db8::/48 --listener web", "127.0.3.1"):
            proxy.command(f"ban add {arguments} --for 1d")
        proxy.command("ban remove 127.0.3.1")
        bans = [{key: ban.get(key) for key in ("network", "listener")} for ban in proxy.query("status bans")]

    shutil.copy(work / "state/deployments/pools.bans", output)
    write_json(output / "bans.json", sorted(bans, key=lambda ban: ban["network"]))


record(main)
