"""Follows embedded members as `vardctl check` and Prometheus do.

A test causes a problem, sees its findings and alerts, follows the advice, and sees them clear.
Alerts need minutes, so promtool evaluates them in virtual time: what the members did during a short
phase of the test is repeated every minute.
"""

import asyncio
import json
import re
import shlex
import shutil
import subprocess
from contextlib import contextmanager
from dataclasses import replace
from itertools import accumulate
from unittest import mock

import pytest
import yaml
from prometheus_client.parser import text_string_to_metric_families

from tests.harness.clients.reports import send
from tests.harness.clients.vardctl import run_with_environment
from tests.harness.paths import ROOT
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until
from vard_http._monitoring.diagnosis import rules
from vard_http._monitoring.diagnosis.poll import Observer, Prober
from vard_http.client import AsyncClient

ALERTS_FILE = ROOT / "config" / "prometheus" / "alerts.yml"
ALERTS = {
    rule["alert"]: rule for rule in yaml.safe_load(ALERTS_FILE.read_text())["groups"][0]["rules"]
}

_QUERIED_METRICS = tuple(set(re.findall(r"(\w+)\{job", ALERTS_FILE.read_text())))
_CUMULATIVE = re.compile(r"_bucket|_failures_total|_failed_total|_seen_total|_requests_total")

_POLL_SECONDS = 0.3

PHASE_MINUTES = 65
"""Longer than any alert waits or looks back."""


class Drill:
    """Observes `servers`.

    `rewrite` may replace text in the responses of the last server. That stands in for a
    condition of
    the host, which all members in a process share.
    """

    def __init__(self, servers, directory):
        self.servers = list(servers)
        self.endpoints = [server.endpoint for server in self.servers]
        self.rewrite = {}
        self._directory = directory
        self._observer = Observer(Prober(self, TIMEOUT_SECONDS), self.endpoints)
        self._phases = []

    def vardctl(self, *arguments):
        result = run_with_environment(["--endpoints", ",".join(self.endpoints), *arguments], {})
        assert result.status == 0, result
        return result.out

    async def request(self, method, path, *, endpoint=None):
        async with AsyncClient(timeout=TIMEOUT_SECONDS) as client:
            response = await client.request(method, path, endpoint=endpoint)
        if endpoint != self.servers[-1].endpoint:
            return response
        return replace(response, body=self._rewritten(response.body.decode()).encode())

    def _rewritten(self, text):
        for pattern, replacement in self.rewrite.items():
            text = re.sub(pattern, replacement, text, flags=re.MULTILINE)
        return text

    def findings(self):
        """Returns the names of the current findings, as findings.toml has them."""
        observation = asyncio.run(self._observer.observe())
        with mock.patch.object(rules, "make_finding", wraps=rules.make_finding) as make_finding:
            rules.run_checks(observation)
        return {".".join(call.args[:2]) for call in make_finding.call_args_list}

    def advised_commands(self, check):
        """Returns the arguments of each vardctl command that the findings of `check` advise."""
        findings = rules.run_checks(asyncio.run(self._observer.observe()))
        advice = " ".join(finding.advice for finding in findings if finding.check == check)
        return [shlex.split(line) for line in re.findall("`vardctl (.*?)`", advice)]

    def finds(self, *names):
        wait_until(lambda: self.findings() >= set(names), interval=_POLL_SECONDS)

    def clears(self, *names):
        wait_until(lambda: self.findings().isdisjoint(names), interval=_POLL_SECONDS)

    def wait_for_increase(self, metric):
        """A phase can be shorter than a heartbeat interval, and so miss what heartbeats cause."""

        def total():
            return sum(value for name, value in self._scrape().items() if name.startswith(metric))

        before = total()
        wait_until(lambda: total() > before, interval=_POLL_SECONDS)

    @contextmanager
    def phase(self, *, firing=(), silent=(), minutes=PHASE_MINUTES):
        """Records the block. An alert is a name, with matchers as in `VardNoSpace,cause="disk"`."""
        before = self._scrape()
        yield
        expected = dict.fromkeys(firing, True) | dict.fromkeys(silent, False)
        self._phases.append((before, self._scrape(), minutes, expected))

    def expect(self, **phase):
        """Records a phase in which nothing happens."""
        with self.phase(**phase):
            pass

    def _scrape(self):
        samples = {}
        for server in self.servers:
            target = f'job="vard-http",instance="{server.name}"'
            samples[f"up{{{target}}}"] = float(server.is_running)
            text = send(server, "GET", "/metrics")[1].decode() if server.is_running else ""
            text = self._rewritten(text) if server is self.servers[-1] else text
            lines = [line for line in text.splitlines() if line.startswith(_QUERIED_METRICS)]
            for family in text_string_to_metric_families("\n".join(lines)):
                for name, labels, value, *_ in family.samples:
                    pairs = "".join(f",{key}={json.dumps(text)}" for key, text in labels.items())
                    samples[f"{name}{{{target}{pairs}}}"] = value
        return samples

    def _values(self, series):
        values = []
        total = 0.0
        for before, after, minutes, _ in self._phases:
            if series not in after:
                values += ["_"] * minutes
            elif _CUMULATIVE.search(series):
                step = max(0.0, after[series] - before.get(series, 0.0))
                values += [total + step * minute for minute in range(minutes)]
                total += step * minutes
            else:
                values += [after[series]] * minutes
        return " ".join(map(str, values)).replace("inf", "+Inf")

    def check_alerts(self):
        """Evaluates the alerts at the end of each phase."""
        if shutil.which("promtool") is None:
            pytest.skip("needs promtool, from Debian's prometheus")
        ends = accumulate(minutes for _, _, minutes, _ in self._phases)
        checks = []
        for end, (*_, expected) in zip(ends, self._phases, strict=True):
            for alert, fires in expected.items():
                name, _, matchers = alert.partition(",")
                query = f'group(ALERTS{{alertname="{name}",alertstate="firing",{matchers}}})'
                result = [{"labels": "{}", "value": 1}] if fires else []
                checks.append({"expr": query, "eval_time": f"{end - 1}m", "exp_samples": result})
        used = [rule for name, rule in ALERTS.items() if f'"{name}\\"' in json.dumps(checks)]
        names = {name for _, after, *_ in self._phases for name in after}
        series = [
            {"series": name, "values": self._values(name)}
            for name in sorted(names)
            if any(name.partition("{")[0] in rule["expr"] for rule in used)
        ]
        test = {"interval": "1m", "input_series": series, "promql_expr_test": checks}
        (self._directory / "rules.yml").write_text(
            json.dumps({"groups": [{"name": "all", "rules": used}]})
        )
        path = self._directory / "test.yml"
        path.write_text(json.dumps({"rule_files": ["rules.yml"], "tests": [test]}))
        result = subprocess.run(["promtool", "test", "rules", path], capture_output=True, text=True)
        assert result.returncode == 0, result.stdout + result.stderr
