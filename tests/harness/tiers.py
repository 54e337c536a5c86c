"""Divides the cases of a parametrized test between the tiers that tests/conftest.py describes."""

import pytest


def first_in_smoke(values):
    """Returns the values of one parameter, with the first in the tier `smoke` and the rest in `ci`.

    So `make test` runs one seed of a sweep, and CI all of them.
    """
    first, *others = values
    return [
        pytest.param(first, marks=pytest.mark.smoke),
        *(pytest.param(value, marks=pytest.mark.ci) for value in others),
    ]
