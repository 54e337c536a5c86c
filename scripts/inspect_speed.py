"""Measures what `vard-http inspect --sqlite` takes beyond reading the same backup."""

import argparse
import os
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

from vard_http._backup import archive
from vard_http._backup.recovery.replay import temporary_replay
from vard_http._backup.recovery.target import Target
from vard_http._protobuf.messages import PutRequest
from vard_http._statemachine import ApplierCommand
from vard_http._statemachine.mvcc.log import batches
from vard_http._statemachine.v2 import Set
from vard_http._statemachine.v2_history import AuthoredCommand

CLIENT = "10.0.0.9"


def write_backup(path: Path, api: str, keys: int, value: bytes) -> None:
    """Writes a backup with a history. Applying the writes directly is far faster than a server."""
    with temporary_replay(None, Target()) as replay:
        for index, start in enumerate(range(0, keys, batches.MAX_WRITES), 1):
            numbers = range(start, min(keys, start + batches.MAX_WRITES))
            names = [b"/app/%d/%07d" % (number % 1000, number) for number in numbers]
            now = time.time_ns()
            if api == "v2":
                for name in names:
                    command = AuthoredCommand(CLIENT, Set(now, b"/1" + name, value))
                    replay.machine.apply(index, command)
            else:
                writes = [
                    batches.encode_write(PutRequest(name, value), CLIENT, "") for name in names
                ]
                body = batches.encode_batch(writes, now)
                replay.machine.apply(index, ApplierCommand(batches.KIND_BATCH, body))
        content = archive.Content(replay.machine, 1, index, 1, "", list(replay.applier_chunks()))
        with path.open("wb") as file:
            file.writelines(archive.write_archive(content.header, content.chunks()))


def measure(*arguments: object) -> str:
    command = [sys.executable, "-m", "vard_http", "inspect", *map(str, arguments)]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        _, status, usage = os.wait4(process.pid, 0)
    if status:
        sys.exit("The command has failed.")
    return f"{usage.ru_utime + usage.ru_stime:.1f} s of CPU time, {usage.ru_maxrss >> 10} MiB"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("api", choices=["v2", "v3"])
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--value-bytes", type=int, default=100)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        backup = Path(directory, "all.backup")
        # A child's peak of memory would begin with the size of this process.
        with ProcessPoolExecutor(1) as pool:
            value = b"v" * options.value_bytes
            pool.submit(write_backup, backup, options.api, options.keys, value).result()
        print("inspect:", measure(backup))
        print("inspect --sqlite:", measure(backup, "--sqlite", Path(directory, "out.db")))


if __name__ == "__main__":
    main()
