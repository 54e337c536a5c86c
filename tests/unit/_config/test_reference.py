"""Checks that docs/reference/configuration.md matches the settings."""

from scripts.configuration_reference import PAGE, render


def test_the_configuration_reference_is_current() -> None:
    assert PAGE.read_text("utf-8") == render(), "run make generate"
