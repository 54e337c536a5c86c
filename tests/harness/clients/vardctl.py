"""Runs vardctl inside the test process, which is far faster than starting a new one."""

import contextlib
import io
import json
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import takewhile
from unittest import mock

from loadtest.releases import last_source
from tests.harness.servers.processes import Server
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._vardctl.main import main


@dataclass(frozen=True)
class RunResult:
    """Holds a command's exit status and output."""

    status: int
    out: str
    err: str


def run(server: Server, *arguments: str, stdin: bytes = b"") -> RunResult:
    """Runs `vardctl ARGUMENTS` against a server, with `stdin` as its input.

    Unless they set timeouts, it outwaits a disk that other tests keep busy for seconds.
    """
    defaults = {
        "--endpoints": server.endpoint.client_url,
        "--timeout": f"{TIMEOUT_SECONDS}s",
        "--total-timeout": f"{TIMEOUT_SECONDS}s",
    }
    # An option must not be given twice. After `lock` or `elect`, --timeout is the command's own.
    before_lock = takewhile(lambda word: word not in ("lock", "elect", "--"), arguments)
    given = {word.partition("=")[0] for word in before_lock}
    flags = [f"{name}={value}" for name, value in defaults.items() if name not in given]
    return _run([*flags, *arguments], _pipe(stdin))


def run_with_environment(
    arguments: Sequence[str], environ: Mapping[str, str], stdin: bytes = b""
) -> RunResult:
    """Runs `vardctl ARGUMENTS` with only these environment variables and no saved contexts."""
    with mock.patch.dict("os.environ", {"XDG_CONFIG_HOME": "/none", **environ}, clear=True):
        return _run(arguments, _pipe(stdin))


def previous_vardctl(server: Server) -> list[str]:
    """Returns the command line of the release before's vardctl, with `server` as its endpoint."""
    environment = [f"PYTHONPATH={last_source()}", "XDG_CONFIG_HOME=/none"]
    program = "import sys; from vard_http.__main__ import ctl; sys.exit(ctl())"
    endpoints = f"--endpoints={server.endpoint.client_url}"
    return ["env", *environment, sys.executable, "-P", "-c", program, endpoints]


def run_vard_http(arguments: Sequence[str]) -> RunResult:
    """Runs a command of `vard-http` that does not serve."""
    from vard_http._cli import main as cli

    return _run(arguments, _pipe(), cli.main)


def gateway_settings(arguments):
    """Returns the upstream and the server's flags with which `vard-http gateway` would serve."""
    from vard_http._cli import gateway

    with (
        mock.patch.object(gateway, "serve", lambda flags, run, **_: (run(None), flags)),
        mock.patch.object(gateway, "run_gateway", lambda _config, upstream: upstream),
    ):
        return gateway.gateway.main(list(arguments), standalone_mode=False)


def documents_in(text):
    """Returns the JSON objects in `text`, which must have nothing else."""
    documents = []
    while text := text.lstrip():
        document, end = json.JSONDecoder().raw_decode(text)
        assert isinstance(document, dict), text
        documents.append(document)
        text = text[end:]
    return documents


def _run(arguments: Sequence[str], stdin: io.TextIOWrapper, program=main) -> RunResult:
    out = _pipe()
    err = _pipe()
    with contextlib.redirect_stdout(out), contextlib.redirect_stderr(err), _stdin(stdin):
        status = program(arguments)
    return RunResult(status, _text(out), _text(err))


def _pipe(content: bytes = b"") -> io.TextIOWrapper:
    return io.TextIOWrapper(io.BytesIO(content), encoding="utf-8", write_through=True)


def _stdin(stream: io.TextIOWrapper) -> mock._patch[io.TextIOWrapper]:
    return mock.patch("sys.stdin", stream)


def _text(pipe: io.TextIOWrapper) -> str:
    pipe.flush()
    content = pipe.buffer
    assert isinstance(content, io.BytesIO)
    return content.getvalue().decode(errors="surrogateescape")
