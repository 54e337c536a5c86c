"""Runs etcdctl with the v3 API, and makes what it prints comparable between two clusters."""

from __future__ import annotations

import os
import re

from tests.compat.etcdctl import Command, Etcdctl, Outcome
from tests.harness.cluster import leader_name

_VARINT = r"[^\x00-\x7f]+[\x00-\x7f]"
_VARIES = (
    (re.compile(r'"ts":[^,]+,|"target":"[^"]+",'), ""),
    (re.compile(r"took = \S+|\d+(\.\d+)? [kM]?B\b"), "<measured>"),
    (re.compile(r'("(?:cluster_id|member_id|leader|ID|dbSize|dbSizeInUse)":)\d+'), r"\1<number>"),
    (re.compile(r'("(?:ClusterID|MemberID)" : )\d+'), r"\1<number>"),
    (re.compile(r"remaining\(\d+s\)"), "remaining"),
    (re.compile(rf"^\n.\x08{_VARINT}\x10{_VARINT}"), "<cluster and member>"),
)
# Who leads, after how many elections, and with which entry a member was asked, is chance.
_VARIES_OF_SEVERAL = (
    (re.compile(r"<(client|peer|address|id) of n\d>"), r"<\1 of a member>"),
    (re.compile(r"(true|false), (true|false), \d+, \d+, \d+, "), r"<leader>, \2, <raft>, "),
    (re.compile(r'"name":"n[123]"'), '"name":<one>'),
    (re.compile(r'("raft\w+"|"RaftTerm" ):( ?)\d+', re.IGNORECASE), r"\1:\2<number>"),
)
_ADDED = re.compile(r"^Member +([0-9a-f]+) added", re.MULTILINE)


class EtcdctlV3(Etcdctl):
    """etcdctl with the API that it has by default.

    In arguments `{added}` is the id of the member that was added last, `{leader}` and `{follower}`
    are those of two members.
    """

    _added = ""

    def _environment(self) -> dict[str, str]:
        return {"PATH": os.environ["PATH"], "ETCDCTL_API": "3"}

    def arguments(self, command: Command) -> list[str]:
        # An endpoint's health is asked for within the command's time, which is short by default.
        always = ["--command-timeout=30s", "--dial-timeout=15s", f"--endpoints={self.endpoints}"]
        return [*always, *map(self._filled, command.arguments)]

    def _filled(self, argument: str) -> str:
        if argument in ("{leader}", "{follower}"):
            leader = leader_name(self.servers[0])
            wanted = argument == "{leader}"
            names = [each.endpoint.name for each in self.servers]
            argument = f"{{id:{next(name for name in names if (name == leader) is wanted)}}}"
        return super()._filled(argument.replace("{added}", self._added))

    def _outcome(self, command: Command, status: int, stdout: str, stderr: str) -> Outcome:
        if added := _ADDED.search(stdout):
            self._added = added[1]
        return super()._outcome(command, status, stdout, stderr)

    def _normalised(self, text: str) -> str:
        for pattern, replacement in _VARIES:
            text = pattern.sub(replacement, text)
        text = super()._normalised(text)
        if len(self.servers) > 1:
            for pattern, replacement in _VARIES_OF_SEVERAL:
                text = pattern.sub(replacement, text)
        return text
