"""Checks that the commands print every JSON field that they once did, and name new ones alike."""

import re

import pytest

from tests.release.surface.json_fields import current, recorded
from vard_http._vardctl.json_commands import WITH_RESULT

pytestmark = pytest.mark.ci


@pytest.fixture(scope="module")
def today():
    return current()


def test_no_field_is_missing(today):
    missing = sorted(recorded() - today)
    assert not missing, "restore these:\n" + "\n".join(missing)


def test_additions_are_recorded(today):
    added = sorted(today - recorded())
    assert not added, "run `make generate` to record:\n" + "\n".join(added)


@pytest.mark.smoke
def test_the_record_has_every_command_with_a_result():
    names = {line.partition(" --json ")[0].removeprefix("vardctl ") for line in recorded()}
    assert names >= WITH_RESULT


@pytest.mark.smoke
def test_the_names_of_fields_are_in_snake_case():
    paths = [line.partition(" --json ")[2] for line in recorded()]
    assert [path for path in paths if re.search(r"[^a-z0-9_.\[\]]", path)] == []
