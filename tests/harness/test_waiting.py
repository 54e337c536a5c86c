"""Checks that a wait ends for the right reason, because other tests assert nothing else."""

from unittest.mock import Mock

import pytest

from tests.harness.waiting import wait_until

pytestmark = pytest.mark.smoke


def test_it_returns_the_first_true_result():
    assert wait_until(Mock(side_effect=[None, 0, 7])) == 7


def test_it_fails_with_the_description():
    with pytest.raises(AssertionError, match="not within 0 s: it rains"):
        wait_until(lambda: False, "it rains", 0)


def test_only_the_given_exceptions_continue_the_wait():
    assert wait_until(Mock(side_effect=[KeyError, None]), stops_raising=(KeyError,)) is None
    for expected in ((), (KeyError,)):
        with pytest.raises(OSError, match="other"):
            wait_until(Mock(side_effect=[OSError("other"), 1]), stops_raising=expected)


def test_the_last_exception_is_raised_at_the_timeout():
    with pytest.raises(KeyError):
        wait_until(Mock(side_effect=KeyError), timeout=0, stops_raising=(KeyError,))
