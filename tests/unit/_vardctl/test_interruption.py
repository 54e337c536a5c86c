import gc
import warnings

import pytest

from vard_http._vardctl.main import main
from vard_http.client.runtime import sync


@pytest.mark.parametrize("command", ["get", "watch"])
def test_ctrl_c_just_before_a_request_starts_prints_no_warning(command, monkeypatch):
    def interrupt(coroutine):
        raise KeyboardInterrupt

    monkeypatch.setattr(sync, "wait_for", interrupt)
    with warnings.catch_warnings(record=True) as shown:
        warnings.simplefilter("always")
        assert main([command, "key"]) in (0, 130)
        gc.collect()
    assert not [each for each in shown if each.category is RuntimeWarning]
