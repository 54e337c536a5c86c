"""Runs command lines whose standard output is a closed pipe, and then a full disk.

It reads the command lines as JSON, and prints the exit statuses and standard errors as JSON. Each
runs in a fork of this process, which saves the imports, and ends as any Python program does.
"""

import gc
import importlib
import json
import os
import sys
import tempfile

from vard_http.__main__ import ctl, main

MODULES = (
    "_cli.main",
    "_vardctl.main",
    "_cli.backup",
    "_cli.inspect",
    "_cli.deploy.commands",
    "_server.gateway",
)


def closed_pipe():
    reader, writer = os.pipe()
    os.close(reader)
    return writer


def full_disk():
    return os.open("/dev/full", os.O_WRONLY)


def run(command, open_output):
    errors = tempfile.TemporaryFile("w+")  # noqa: SIM115
    pid = os.fork()
    if pid == 0:
        os.dup2(open_output(), sys.stdout.fileno())
        os.dup2(errors.fileno(), sys.stderr.fileno())
        errors.close()
        sys.argv = command
        sys.exit(ctl() if command[0] == "vardctl" else main())
    _, status = os.waitpid(pid, 0)
    with errors:
        errors.seek(0)
        return os.waitstatus_to_exitcode(status), errors.read()


if __name__ == "__main__":
    for module in MODULES:
        importlib.import_module(f"vard_http.{module}")
    gc.freeze()
    commands = json.load(sys.stdin)
    print(json.dumps([[run(each, closed_pipe), run(each, full_disk)] for each in commands]))
