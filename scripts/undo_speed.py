"""Times `vardctl undo` after a mass deletion and a compaction, on three members."""

import argparse
import subprocess
import sys
import time

from tests.harness.servers.cluster import running_cluster
from vard_http.client import v3
from vard_http.client.v3.keys import commit, put_operation

BATCH_KEYS = 100


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, default=100_000)
    parser.add_argument("--value-bytes", type=int, default=800)
    options = parser.parse_args()
    keys = [b"/app/%07d" % number for number in range(options.keys)]
    values = {key: key.ljust(options.value_bytes) for key in keys}
    with running_cluster("vard", 3) as cluster:
        url = cluster.leader().endpoint.client_url
        with v3.Client(url, timeout=60) as client:
            for start in range(0, len(keys), BATCH_KEYS):
                batch = keys[start : start + BATCH_KEYS]
                puts = [put_operation(key, values[key], 0) for key in batch]
                revision = client.call(commit([], puts))
            client.delete("", prefix=True)
            client.compact(revision + 1, physical=True)

            vardctl = [sys.executable, "-m", "vard_http._vardctl", "--endpoints", url]
            command = [*vardctl, "undo", "--v3", "--yes", f"@{revision}"]
            started = time.monotonic()
            subprocess.run(command, stdout=subprocess.DEVNULL, check=True)
            print(f"{time.monotonic() - started:.1f} s")
            if {kv.key: kv.value for kv in client.range("")} != values:
                sys.exit("The keys are not as they were.")


if __name__ == "__main__":
    main()
