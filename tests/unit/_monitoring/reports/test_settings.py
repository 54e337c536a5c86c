"""Which settings the members compare."""

import re

import pytest

from tests.harness.paths import ROOT
from vard_http._config import load
from vard_http._monitoring.reports.settings import cluster_settings

CONTINUOUS = ["--backup-dir=s3://bucket/secret-prefix/", "--backup-continuous"]


def settings(*flags):
    return cluster_settings(load(list(flags), {}))


def test_the_manual_lists_exactly_these_flags():
    manual = (ROOT / "docs/guides/troubleshooting.md").read_text()
    section = manual.partition("## Settings differ")[2].partition("\n## ")[0]
    table = "".join(line for line in section.splitlines() if line.startswith("|"))
    assert set(re.findall("`([a-z0-9-]+)`", table)) == set(settings(*CONTINUOUS))


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (["--v2-data=own"], []),
        (["--history-exclude=/a/,/b/"], ["--history-exclude=/b/,/a/"]),
        (["--auto-compaction-retention=1"], ["--auto-compaction-retention=60m"]),
        (CONTINUOUS, ["--backup-dir=s3://bucket/secret-prefix", "--backup-continuous"]),
        (["--backup-dir=/a", "--backup-continuous"], ["--backup-dir=/b", "--backup-continuous"]),
        (["--backup-dir=/a", "--backup-keep=3"], ["--backup-dir=/b", "--backup-interval=1m"]),
        (["--quota-backend-bytes=0"], []),
    ],
)
def test_settings_with_the_same_effect_on_the_cluster_agree(first, second):
    assert settings(*first) == settings(*second)


def test_no_prefix_or_location_is_published():
    flags = [*CONTINUOUS, "--history-exclude=/secret/", "--v2-data=v3:/secret"]
    assert "secret" not in str(settings(*flags))
