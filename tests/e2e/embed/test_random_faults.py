"""Injects random faults into a `Cluster`, and compares what clients can do with a model.

A fault that has no effect would make the tests of this package's users pass for nothing.
"""

import random
import select
from contextlib import ExitStack, suppress
from itertools import combinations, product

import pytest

from tests.e2e.embed.requests import call, connect, send
from vard_http.embed import Cluster, NoLeader

STEPS = 20

SILENCE_SECONDS = 0.2
"""A member that should not serve gets this long to do so. A slow machine only hides a fault."""

LEASE = 7


class Model:
    """Knows which members run and which links are cut, by member."""

    def __init__(self, members):
        self.members = members
        self.states = dict.fromkeys(members, "running")
        self.cut = set()

    def change_at_random(self, cluster, rng):
        """Injects or repairs one fault, in the cluster and in the model."""
        member = rng.choice(self.members)
        choices = {
            "running": ["kill", "stop", "pause"],
            "paused": ["resume", "resume", "kill"],
            "down": ["start"],
        }
        if rng.random() < 0.5:
            action = rng.choice(choices[self.states[member]])
            after = {"kill": "down", "stop": "down", "pause": "paused"}
            self.states[member] = after.get(action, "running")
            try:
                getattr(member, action)()
            except NoLeader:
                assert (action, self.has_working_majority()) == ("start", False)
                self.states[member] = "down"
        elif not self.cut or rng.random() < 0.3:
            group = rng.sample(self.members, rng.randint(1, len(self.members) // 2))
            cluster.partition(*group)
            self.cut |= set(map(frozenset, product(group, set(self.members) - set(group))))
            action, member = "partition", group
        else:
            member.heal()
            self.cut = {link for link in self.cut if member not in link}
            action = "heal"
        print(action, member)

    def reachable_from(self, member):
        running = [each for each in self.members if self.states[each] == "running"]
        return [each for each in running if member in running and {member, each} not in self.cut]

    def can_lead(self, member):
        return 2 * len(self.reachable_from(member)) > len(self.members)

    def has_working_majority(self):
        """A member that alone reaches a majority cannot win if one of them has a later log."""
        groups = combinations(self.members, len(self.members) // 2 + 1)
        return any(
            all({*self.reachable_from(each)} >= {*group} for each in group) for group in groups
        )

    def can_serve(self, member):
        return any(map(self.can_lead, self.reachable_from(member)))


def acknowledged(members):
    """Returns the requests that need a quorum, and that succeed at one of these members."""
    requests = {"kv/put": {"key": "probe"}, "kv/range": {"key": "probe"}}
    requests["lease/keepalive"] = {"ID": LEASE}
    with ExitStack() as stack:
        sent = {}
        for member, (path, fields) in product(members, requests.items()):
            connection = stack.enter_context(connect(member))
            with suppress(ConnectionError):
                send(connection, path, **fields)
                sent[member, path] = connection
        select.select([], [], [], SILENCE_SECONDS if sent else 0)
        return [request for request, connection in sent.items() if has_succeeded(connection)]


def has_succeeded(connection):
    if not select.select([connection.sock], [], [], 0)[0]:
        return False
    with suppress(ConnectionError):
        # A stream begins with status 200, even if an error follows.
        return b'"header"' in connection.sock.recv(65536)
    return False


def call_leader(cluster, path, **fields):
    """Returns the leader's response. An election can intervene, so the call may be repeated."""
    while (response := call(cluster.leader, path, **fields))[0] not in (200, 400):
        pass
    return response[1]


@pytest.mark.parametrize(("size", "seed"), list(product((3, 5), range(3))))
def test_members_serve_only_with_a_majority_and_lose_no_write(size, seed):
    rng = random.Random(seed)
    with Cluster(size, heartbeat_interval=50, election_timeout=500) as cluster:
        model = Model(cluster.members)
        call_leader(cluster, "lease/grant", ID=LEASE, TTL=3600)
        written = 0
        for _ in range(STEPS):
            model.change_at_random(cluster, rng)
            assert acknowledged([each for each in cluster if not model.can_serve(each)]) == []
            if not any(map(model.can_lead, cluster)):
                with pytest.raises(NoLeader):
                    _ = cluster.leader
            if not model.has_working_majority():
                continue
            assert model.can_lead(cluster.leader)
            call_leader(cluster, "kv/put", key=f"key/{written}")
            written += 1
            # "a2V5MA==" is "key0", the end of the prefix.
            found = call_leader(cluster, "kv/range", key="key/", range_end="a2V5MA==")
            assert int(found["count"]) == written
