"""An embedded member."""

import pytest

from vard_http.embed import Server


@pytest.fixture
def server():
    with Server() as server:
        yield server


@pytest.fixture(scope="module")
def shared_server():
    with Server() as server:
        yield server
