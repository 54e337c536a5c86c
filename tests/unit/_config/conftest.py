"""Provides the fixtures of the configuration's tests."""

import pytest


@pytest.fixture
def parsing_only(monkeypatch):
    """Lets a test of parsing give a TLS setting without the listener that it needs."""
    monkeypatch.setattr("vard_http._config.loading.check_effects", lambda *_, **__: None)
