"""Tests that run the v2 examples of docs/guides/python-client.md, with only the port changed."""

import contextlib
import io
import re

import pytest

from tests.harness.paths import DOCS
from tests.harness.servers.processes import Server
from vard_http.client import Client, KeyNotFound

pytestmark = pytest.mark.ci

PAGE = (DOCS / "guides/python-client.md").read_text()
V2_SECTION = PAGE.partition("\n## v2\n")[2]
BLOCKS = re.findall(r"```python\n(.*?)```", V2_SECTION, re.DOTALL)

OUTPUT = [
    r"/colours/sky grey\n",
    r"set /colours/sky red\ndelete /colours/sky None\n",
    r"True \d+\n",
]


def test_every_example_is_run() -> None:
    assert len(BLOCKS) == len(OUTPUT) == V2_SECTION.count("```python")


@pytest.mark.parametrize(("block", "output"), list(zip(BLOCKS, OUTPUT, strict=True)))
def test_the_example_prints_the_expected_output(block: str, output: str, server: Server) -> None:
    url = server.endpoint.client_url
    program = block.replace("http://127.0.0.1:2379", url).replace("Client()", f'Client("{url}")')
    printed = io.StringIO()
    with contextlib.redirect_stdout(printed):
        exec(compile(program, "docs/guides/python-client.md", "exec"), {"__name__": "example"})
    assert re.fullmatch(output, printed.getvalue())
    with Client(url) as client, contextlib.suppress(KeyNotFound):
        client.delete("/colours", recursive=True)
