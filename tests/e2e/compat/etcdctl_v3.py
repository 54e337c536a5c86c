"""Runs etcdctl with the v3 API and normalizes its output, as etcdctl.py does for v2."""

import os
import re
import time

from tests.e2e.compat.etcdctl import TIMEOUT, Command, Etcdctl, Outcome
from tests.harness.servers.cluster import leader_name
from tests.harness.timeouts import TIMEOUT_SECONDS

_VARINT = r"[^\x00-\x7f]+[\x00-\x7f]"
# These patterns match output that differs between any two clusters.
_REPLACEMENTS = (
    (re.compile(r'"ts":[^,]+,|"target":"[^"]+",'), ""),
    (re.compile(r"took = \S+|\d+(\.\d+)? [kM]?B\b"), "<measured>"),
    (re.compile(r'("(?:cluster_id|member_id|leader|ID|dbSize|dbSizeInUse)":)\d+'), r"\1<number>"),
    (re.compile(r'("(?:ClusterID|MemberID)" : )\d+'), r"\1<number>"),
    (re.compile(r"remaining\(\d+s\)"), "remaining"),
    # The ID of a history takes two Raft indexes that etcd does not.
    (re.compile(r"((?:true|false), \d+), \d+, \d+, "), r"\1, <indexes>, "),
    (re.compile(r'("raft(?:Applied)?Index":)\d+'), r"\1<number>"),
    # `-w protobuf` starts with the header (tag 0x0a and a length), whose first fields are the
    # cluster ID (tag 0x08) and the member ID (tag 0x10).
    (re.compile(rf"^\n.\x08{_VARINT}\x10{_VARINT}"), "<cluster and member>"),
)
# With several members, the leader, the term and the responding member vary too.
_MULTI_MEMBER_REPLACEMENTS = (
    (re.compile(r"<(client|peer|address|id) of n\d>"), r"<\1 of a member>"),
    (re.compile(r"(true|false), (true|false), \d+, <indexes>, "), r"<leader>, \2, <raft>, "),
    (re.compile(r'"name":"n[123]"'), '"name":<one>'),
    (re.compile(r'("raft\w+"|"RaftTerm" ):( ?)\d+', re.IGNORECASE), r"\1:\2<number>"),
)
_ADDED = re.compile(r"^Member +([0-9a-f]+) added", re.MULTILINE)


class EtcdctlV3(Etcdctl):
    """Runs etcdctl with the v3 API against one cluster.

    In an argument, `{added}` expands to the ID of the most recently added member. `{leader}` and
    `{follower}` expand to the ID of a member in that role.
    """

    _added_id = ""

    def _environment(self) -> dict[str, str]:
        return {"PATH": os.environ["PATH"], "ETCDCTL_API": "3"}

    def arguments(self, command: Command) -> list[str]:
        # The default timeouts, which also limit `endpoint health`, are too short on a busy machine.
        timeouts = [f"--command-timeout={TIMEOUT}", f"--dial-timeout={TIMEOUT}"]
        return [*timeouts, f"--endpoints={self.endpoints}", *map(self._expand, command.arguments)]

    def _expand(self, argument: str) -> str:
        if argument in ("{leader}", "{follower}"):
            leader = self._wait_for_leader()
            names = [server.endpoint.name for server in self.servers]
            follower = next((name for name in names if name != leader), None)
            name = leader if argument == "{leader}" else follower
            argument = f"{{id:{name}}}"
        return super()._expand(argument.replace("{added}", self._added_id))

    def _wait_for_leader(self) -> str:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while (name := leader_name(self.servers[0])) is None:
            assert time.monotonic() < deadline, "the cluster has no leader"
            time.sleep(0.02)
        return name

    def _outcome(self, command: Command, status: int, stdout: str, stderr: str) -> Outcome:
        if added := _ADDED.search(stdout):
            self._added_id = added[1]
        return super()._outcome(command, status, stdout, stderr)

    def _normalize(self, text: str) -> str:
        for pattern, replacement in _REPLACEMENTS:
            text = pattern.sub(replacement, text)
        text = super()._normalize(text)
        if len(self.servers) > 1:
            for pattern, replacement in _MULTI_MEMBER_REPLACEMENTS:
                text = pattern.sub(replacement, text)
        return text
