"""Finds and runs the examples in the docs.

An example is a line `$ curl …` in an indented block, followed by the command's output.
"""

import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass

from tests.harness.servers.processes import Server
from tests.harness.timeouts import TIMEOUT_SECONDS

_PROMPT = re.compile(r"( +)\$ (curl .*)")
_VARIABLE_PARTS = (
    (re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|\+00:00)"), "TIME"),
    (re.compile(r"\b[0-9a-f]{14,16}\b"), "ID"),
    (re.compile(r'(?<=_id":")\d+'), "ID"),
    (re.compile(r"(?<=Date: ).*"), "DATE"),
    (re.compile(r"(?<=X-Raft-Index: )\d+|(?<=X-Raft-Term: )\d+"), "N"),
    (re.compile(r'(?<="uptime":")[^"]*'), "TIME"),
    (re.compile(r'(?<=Rate":)[\d.e+-]+'), "N"),
)
"""These parts of an output differ from run to run, and are replaced by a placeholder."""


@dataclass(frozen=True)
class Example:
    """A command with its documented output. Line numbers count from 0."""

    start: int
    output_start: int
    end: int
    indent: str
    command: str
    output: str


def find_examples(text: str) -> Iterator[Example]:
    """Yields, in order, the examples of a page that address a member on port 2379."""
    lines = text.splitlines()
    position = 0
    while position < len(lines):
        start = position
        prompt = _PROMPT.fullmatch(lines[position])
        position += 1
        if prompt is None:
            continue
        indent, command = prompt.groups()
        while command.endswith("\\"):
            command = f"{command[:-1]}{lines[position].strip()}"
            position += 1
        output_start = position
        while _continues_output(lines[position : position + 2], indent):
            position += 1
        output = "\n".join(line[len(indent) :] for line in lines[output_start:position])
        if ":2379/" in command:
            yield Example(start, output_start, position, indent, command, output)


def run_example(example: Example, server: Server) -> str:
    """Runs the command against `server`, and returns its output as if that had etcd's ports."""
    command = example.command.replace("127.0.0.1:2379", f"127.0.0.1:{server.port}")
    command = command.replace("curl ", f"curl -sS --max-time {TIMEOUT_SECONDS} ", 1)
    result = subprocess.run(["sh", "-c", command], capture_output=True, text=True, check=True)
    output = result.stdout.replace("\r\n", "\n").rstrip("\n")
    output = output.replace(server.endpoint.client_url, "http://127.0.0.1:2379")
    return output.replace(server.endpoint.peer_url, "http://127.0.0.1:2380")


def normalize(output: str) -> str:
    """Replaces times, IDs and counters by placeholders."""
    for pattern, placeholder in _VARIABLE_PARTS:
        output = pattern.sub(placeholder, output)
    return output


def output_matches(documented: str, actual: str) -> bool:
    """Returns whether the outputs agree; `…` in the documented one matches anything."""
    parts = map(re.escape, normalize(documented).split("…"))
    return re.fullmatch(".*".join(parts), normalize(actual), re.DOTALL) is not None


def _continues_output(lines: list[str], indent: str) -> bool:
    """Returns whether the first of two lines is output, which may contain single empty lines."""
    is_output = [line.startswith(indent) and not _PROMPT.fullmatch(line) for line in lines]
    return is_output[:1] == [True] or (lines[:1] == [""] and is_output[1:] == [True])
