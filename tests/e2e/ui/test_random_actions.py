"""Drives the page through random actions in both APIs, and compares it with a model.

Meanwhile another client writes, requests are cut, members fail and the user changes. The store may
have only what somebody has typed, and all that the page claims must be true. visit.py has the
actions, and scenes.py the longer sequences.

    UI_SEEDS=0:50 pytest tests/e2e/ui/test_random_actions.py
"""

import contextlib
import itertools
import os

import pytest

from tests.e2e.ui import scenes
from tests.e2e.ui.keys_view import KeysView
from tests.e2e.ui.model import OtherClient, add_users
from tests.e2e.ui.visit import Visit
from tests.harness.clients.browser import open_page
from tests.harness.servers.cluster import running_cluster

SEEDS = range(*map(int, os.environ.get("UI_SEEDS", "0:4").split(":")))

_UNUSED_SEEDS = itertools.count(1_000_000)
"""Each visit has its own keys, which are named after its seed."""


@pytest.fixture(scope="module")
def cluster(request):
    with running_cluster("vard", request.param, ["--bcrypt-cost=4"]) as running:
        add_users(running.leader())
        yield running


@contextlib.contextmanager
def visiting(cluster, browser, directory, seed):
    home = cluster.servers[seed % len(cluster.servers)]
    with (
        contextlib.closing(OtherClient(cluster)) as other,
        open_page(browser, home.endpoint.client_url) as page,
    ):
        yield Visit(seed, cluster, page, other, directory)


# CI has a single member, because a busy machine would cause elections at any moment.
@pytest.mark.parametrize(
    ("cluster", "seed", "rounds"),
    [
        *(pytest.param(1, seed, 1, marks=pytest.mark.ci) for seed in (0, 1)),
        *((3, seed, 2) for seed in SEEDS),
    ],
    indirect=["cluster"],
    scope="module",
)
def test_the_page_stores_what_was_typed_and_claims_what_is_true(
    cluster, browser, tmp_path, seed, rounds
):
    with visiting(cluster, browser, tmp_path, seed) as visit:
        # In CI, the two seeds share the scenes.
        visit.run(rounds, scenes.ALL if rounds > 1 else scenes.ALL[seed::2])
        if len(cluster.servers) > 1:
            scenes.lose_the_quorum(visit)
    assert visit.outcomes["done"] > 0


@pytest.mark.parametrize("cluster", [1], indirect=True, scope="module")
@pytest.mark.parametrize(("api", "user"), [(2, "ann"), (3, "ann"), (2, "root"), (3, "root")])
def test_each_scene_holds_in_each_api_for_each_user(cluster, browser, tmp_path, api, user):
    with visiting(cluster, browser, tmp_path, next(_UNUSED_SEEDS)) as visit:
        if user != visit.user:
            visit.sign_in(user)
        view = KeysView(visit.page, api)
        for scene in scenes.ALL:
            print(scene.__name__)
            scene(visit, view)
            visit.look_at_keys(view)


@pytest.mark.parametrize("cluster", [1], indirect=True, scope="module")
@pytest.mark.parametrize("api", [2, 3])
def test_each_long_action_survives_each_interruption(cluster, browser, tmp_path, api):
    with visiting(cluster, browser, tmp_path, next(_UNUSED_SEEDS)) as visit:
        view = KeysView(visit.page, api)
        for action, how in itertools.product(scenes.LONG_ACTIONS, scenes.INTERRUPTIONS):
            print(action, how)
            scenes.interrupt(visit, view, action, how)
            visit.look_at_keys(view)
