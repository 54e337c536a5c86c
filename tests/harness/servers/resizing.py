"""Starts members that `vard-http resize` then joins into a cluster, or removes from it."""

import subprocess
import sys

FLAGS = ["--auto-rejoin", "--auto-resize", "--strict-reconfig-check=false"]


def command(*arguments):
    arguments = [sys.executable, "-m", "vard_http", *arguments]
    return subprocess.run(arguments, capture_output=True, text=True)


def resize(keep, remove, *flags):
    kept = (f"--keep={server.endpoint.peer_url}" for server in keep)
    removed = (f"--remove={server.endpoint.peer_url}" for server in remove)
    return command("resize", *kept, *removed, *flags)


def start_alone(first):
    first.extra_flags += (f"--initial-cluster=n1={first.endpoint.peer_url}",)
    first.members = 1
    first.start()
