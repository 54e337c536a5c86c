"""Checks that docs/reference/metrics.md matches the source."""

from scripts import metrics_reference


def test_the_metrics_reference_is_current():
    page = metrics_reference.PATH.read_text("utf-8")
    assert page == metrics_reference.render(), "run make generate"
    assert "| `vard_requests_total{api}` | counter |" in page
