"""`vardctl docs` and the web UI print the pages and sections of the manual, and no other file."""

from pathlib import Path

import pytest

import vard_http
from tests.harness.clients.vardctl import run_with_environment
from vard_http._util import manual
from vard_http.embed import Server
from vard_http.httpapi import create_app

PACKAGE = Path(vard_http.__file__).parent


def test_a_page_is_found_without_its_folder():
    assert manual.read("quota") == manual.read("docs/guides/quota.md")


def test_a_section_has_its_subsections_and_no_more(tmp_path, monkeypatch):
    section = "## First, b\n\n```sh\n# a comment\n```\n\n### Below\n\ntext\n"
    (tmp_path / "page.md").write_text(f"# Page\n\n{section}\n## Second\n")
    monkeypatch.setattr(manual, "directory", lambda: tmp_path)
    assert manual.read("page#first-b") == section
    assert manual.read("docs/page.md#second") == "## Second\n"
    with pytest.raises(manual.NotInManual, match="no section 'a-comment'"):
        manual.read("page#a-comment")


@pytest.mark.parametrize("name", ["../README.md", str(PACKAGE.parent / "README.md"), "", "\0"])
def test_vardctl_prints_no_file_outside_the_manual(name):
    result = run_with_environment(["docs", name], {})
    assert result.status == 1
    assert "`vardctl docs` lists the pages" in result.err


def test_vardctl_prints_each_page_that_it_lists():
    listed = run_with_environment(["docs"], {}).out.split()
    assert "docs/guides/troubleshooting.md" in listed
    for page in listed:
        assert run_with_environment(["docs", page], {}).out == manual.read(page)


async def test_the_web_ui_serves_a_section_as_text(aiohttp_client):
    async with Server(shared_loop=True) as server:
        client = await aiohttp_client(create_app(server.member))
        response = await client.get("/ui/docs/guides/troubleshooting.md?a-slow-disk")
        assert response.content_type == "text/plain"
        assert await response.text() == manual.read("troubleshooting#a-slow-disk")
        assert (await client.get("/ui/docs/none.md")).status == 404
