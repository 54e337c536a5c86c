"""The hook's decision, against a model of a StatefulSet's rolling update."""

from itertools import compress, product

import pytest

from vard_http._resize.messages import NoReply, Reply
from vard_http._resize.rollout import Rollout, advice, refusal

URLS = [f"https://store-{ordinal}.store-headless:2380" for ordinal in range(5)]
LEADER = Reply(is_done=True, is_leader=True)


def loses_quorum(pods, ready):
    running = set(ready)
    for pod in reversed(pods):
        if 2 * len(running - {pod}) <= len(pods):
            return True
        running.add(pod)
    return False


@pytest.mark.parametrize("size", [1, 3, 5])
def test_exactly_the_restarts_that_cost_a_quorum_are_refused(size):
    pods = URLS[:size]
    for restarts, *is_up in product((False, True), repeat=size + 1):
        running = set(compress(pods, is_up))
        ready = running if 2 * len(running) > size else set()
        replies = dict.fromkeys(pods, NoReply("refused"))
        replies |= dict.fromkeys(running, LEADER if ready else Reply(is_done=True))
        rollout = Rollout(restarts, size, "kubectl delete")
        reason = refusal(rollout, pods, ready, replies)
        assert bool(reason) == bool(restarts and size > 1 and ready and loses_quorum(pods, ready))
        assert reason is None or "--no-hooks" in reason
        assert bool(advice(rollout, ready)) == (not ready)


def test_a_rejected_certificate_is_refused_only_while_the_cluster_works():
    replies = dict.fromkeys(URLS, NoReply("unknown authority"))
    assert "unknown authority" in refusal(Rollout(True, 5, ""), URLS, set(URLS), replies)
    assert refusal(Rollout(True, 5, ""), URLS, set(), replies) is None


def test_a_cluster_that_is_down_does_not_shrink():
    replies = dict.fromkeys(URLS, NoReply("no such host", is_absent=True))
    assert "replicaCount at 3" in refusal(Rollout(False, 3, ""), URLS[:1], set(), replies)


def test_a_shrink_may_resume_a_stalled_rollout():
    replies = dict.fromkeys(URLS[1:3], LEADER)
    assert "cost the quorum" in refusal(Rollout(False, 5, ""), URLS[:3], set(replies), replies)
