"""Lets vardctl stand in for etcdctl in the compatibility tests' command tables."""

import re
import sys
from collections.abc import Sequence
from dataclasses import replace

from tests.e2e.compat.etcdctl import Command, Etcdctl, Outcome
from tests.harness.clients.vardctl import run_with_environment

_HELP = re.compile(r"(NAME|Usage):")
_NO_HEALTH = re.compile(r"(failed to check the health of .* on .*?): .*")
_NO_RESPONSE = re.compile(r"unavailable or misconfigured|dial tcp|no endpoint responded|code 500")
_DIAGNOSTICS = re.compile(r"stty: |cURL Command: |start to sync|got endpoints|Cluster-Endpoints")
_QUORUM_WARNING = re.compile(r"Warning: with this voter|\tvardctl member add --learner")
_OTHER_API_NOTE = re.compile(r"Note: (this changed only v2|other permissions cover|the role )")
_DENIAL = re.compile(r"(the user .*|a client without a user) may not (read|write) /")
_UNIT_HINT = re.compile(r'; it has no unit: did you mean ".*"\?')
_VERSION = re.compile(r"\w+ctl version: [\w.]+")


class VardctlProcess(Etcdctl):
    """Starts a vardctl process for every command."""

    def _program(self) -> Sequence[str]:
        return [sys.executable, "-m", "vard_http._vardctl"]


class Vardctl(VardctlProcess):
    """Runs commands in the test process to save 0.1 s each. Only watches get a process."""

    def run(self, command: Command) -> Outcome:
        result = run_with_environment(
            self.arguments(command), self._environment(), command.stdin.encode()
        )
        return self._outcome(command, result.status, result.out, result.err)


def comparable(outcome: Outcome) -> Outcome:
    """Removes the output in which vardctl intentionally differs from etcdctl.

    vardctl has its own help pages, version, --debug output and messages for unreachable members. It
    also does not run stty to disable echo, so it never prints stty's errors. Only vardctl warns
    of a voter that costs the quorum, and of access that remains, and suggests a missing unit. It
    escapes the line breaks of a value in an error, and names the right that a user lacks.
    """
    stdout = [_VERSION.sub("<version>", line) for line in outcome.stdout]
    help_start = next((at for at, line in enumerate(stdout) if _HELP.match(line)), None)
    if help_start is not None:
        stdout[help_start:] = ["<help>\n"]
    stdout = [_UNIT_HINT.sub("", _NO_HEALTH.sub(r"\1", line)) for line in stdout]
    stderr = [_UNIT_HINT.sub("", line) for line in outcome.stderr if not _DIAGNOSTICS.match(line)]
    stderr = [line for line in stderr if not _QUORUM_WARNING.match(line)]
    stderr = [line for line in stderr if not _OTHER_API_NOTE.match(line)]
    stderr = [line for line in stderr if not _DENIAL.match(line)]
    stderr = "".join(stderr).replace("\\x0a", "\n").splitlines(keepends=True)
    if any(map(_NO_RESPONSE.search, stderr)):
        stderr = ["<no response>"]
    return replace(outcome, stdout=tuple(stdout), stderr=tuple(stderr))
