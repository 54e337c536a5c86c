"""Checks that the alerts and the dashboard query existing metrics."""

import json
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml
from prometheus_client.parser import text_string_to_metric_families

from tests.harness.paths import ROOT
from tests.harness.servers.processes import start_server

pytestmark = pytest.mark.ci

ALERTS = ROOT / "config" / "prometheus" / "alerts.yml"
DASHBOARD = ROOT / "config" / "grafana" / "dashboards" / "vard-http.json"
DATASOURCE = ROOT / "config" / "grafana" / "provisioning" / "datasources" / "prometheus.yaml"
ALERTS_TEST = Path(__file__).parent / "data" / "alerts_test.yml"

_PROMQL_WORDS = {"up", "and", "or", "unless", "bool", "offset", "by", "without", "on", "ignoring"}
_SAMPLES = {"histogram": ("_bucket", "_sum", "_count"), "counter": ("_total", ""), "gauge": ("",)}


def alerts() -> list[dict[str, Any]]:
    groups = yaml.safe_load(ALERTS.read_text())["groups"]
    return [rule for group in groups for rule in group["rules"]]


def dashboard_expressions() -> Iterator[str]:
    dashboard = json.loads(DASHBOARD.read_text())
    for panel in dashboard["panels"]:
        yield from (target["expr"] for target in panel.get("targets", ()))
    yield from (one["query"]["query"] for one in dashboard["templating"]["list"])
    yield from (one["expr"] for one in dashboard["annotations"]["list"])


def metrics_in(expression: str) -> set[str]:
    """Returns the metric names in a PromQL expression.

    It removes matchers, ranges, groupings and functions, so that of `sum by (le)
    (rate(a_bucket{job="b"}[5m])) / on (job) up offset 1h` only `a_bucket` remains.
    """
    text = re.sub(r"label_values\((.*), \w+\)", r"\1", expression)
    text = re.sub(r"\{[^}]*\}|\[[^]]*\]|offset \w+", " ", text)
    text = re.sub(r"\b(by|without|on|ignoring|group_left|group_right)\s*\([^)]*\)", " ", text)
    return set(re.findall(r"\b[a-z_]\w*\b(?!\s*\()", text)) - _PROMQL_WORDS


@pytest.fixture(scope="module")
def samples(tmp_path_factory: pytest.TempPathFactory) -> set[str]:
    """Returns the names of the samples that a member can export."""
    directory = tmp_path_factory.mktemp("backups")
    flags = [f"--backup-dir={directory}", f"--standby-of=unix://{directory}/missing"]
    with start_server("vard", flags) as server, server.connect() as connection:
        text = connection.request("GET", "/metrics").body.decode()
    return {
        family.name + suffix
        for family in text_string_to_metric_families(text)
        for suffix in _SAMPLES.get(family.type, ())
    }


@pytest.mark.parametrize("rule", alerts(), ids=lambda rule: rule["alert"])
def test_an_alert_queries_exported_metrics(rule: dict[str, Any], samples: set[str]) -> None:
    assert metrics_in(rule["expr"]) - samples == set()


def test_the_dashboard_queries_exported_metrics(samples: set[str]) -> None:
    queried = set[str]().union(*map(metrics_in, dashboard_expressions()))
    assert len(queried) > 25
    assert queried - samples == set()


def test_each_panel_uses_the_provisioned_data_source() -> None:
    (source,) = yaml.safe_load(DATASOURCE.read_text())["datasources"]
    panels = [panel for panel in json.loads(DASHBOARD.read_text())["panels"] if "targets" in panel]
    assert {panel["datasource"]["uid"] for panel in panels} == {source["uid"]}
    assert len({panel["id"] for panel in panels}) == len(panels)


@pytest.mark.skipif(shutil.which("promtool") is None, reason="needs Debian's prometheus")
def test_promtool_fires_the_expected_alerts() -> None:
    command = ["promtool", "test", "rules", str(ALERTS_TEST)]
    result = subprocess.run(command, capture_output=True, text=True)
    assert result.returncode == 0, result.stdout + result.stderr
