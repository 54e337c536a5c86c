from itertools import product

import pytest

from vard_http._standby.errors import Refused
from vard_http._standby.probing import Probe
from vard_http._standby.routes import Routes
from vard_http._statemachine.mvcc.standby.state import SourceMember

URLS = ("http://a:1", "http://b:1", "http://c:1")


@pytest.mark.parametrize("states", list(product(("up", "refuses", "silent"), repeat=3)))
def test_only_a_minority_that_refuses_counts_as_down(states):
    members = [SourceMember(id, url, (url,), ()) for id, url in enumerate(URLS, 1)]
    probes = [
        Probe(url, refuses=state == "refuses", member_id=member.id if state == "up" else 0)
        for url, member, state in zip(URLS, members, states, strict=True)
    ]
    routes = Routes(members, probes, {}, {})
    if states.count("up") >= 2 and "silent" not in states:
        assert routes.stop_urls() == URLS
    else:
        with pytest.raises(Refused, match="cannot be reached"):
            routes.stop_urls()
