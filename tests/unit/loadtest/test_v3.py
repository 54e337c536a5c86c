"""How the v3 groups prepare their cells and interpret the results."""

import msgspec
import pytest

from loadtest.cases.v3 import setup_cells, to_measurement
from loadtest.workloads import WorkloadFailed
from tests.unit.loadtest.samples import BENCH, RESULT


def test_totals_become_rates_and_costs_per_operation():
    result = to_measurement(BENCH, "k8s", RESULT)

    assert (result.value, result.write_amplification) == (500, 4)
    assert (result.cpu_us, result.busiest_cpu_us, result.client_cpu_us) == (1000, 500, 125)


def test_a_cell_without_a_successful_operation_fails_with_its_first_error():
    nothing = msgspec.structs.replace(RESULT, operations=0, first_error="no leader")

    with pytest.raises(WorkloadFailed, match="no leader"):
        to_measurement(BENCH, "k8s", nothing)


@pytest.mark.parametrize(
    ("group", "rows", "cells"),
    [
        ("rows", ["put-1"], []),
        ("rows", ["put-1", "mixed"], ["fill"]),
        ("big", ["load", "list"], []),
        ("big", ["list"], ["load"]),
        ("auth", ["auth-get"], ["fill", "auth"]),
    ],
)
def test_rows_get_the_data_that_they_need(group, rows, cells):
    assert list(setup_cells(group, rows)) == cells
