"""Lists where vard_http differs on purpose from the exchanges recorded from etcd 3.4 and 3.7."""

from collections.abc import Mapping
from itertools import groupby

SKIPPED_SCENARIOS = {"v2v3": "--v2-data replaces this mode, with another key layout and with TTLs"}
"""Maps the scenarios that are not replayed to the reason."""


V2_DEPARTURES: Mapping[str, Mapping[int, str]] = {
    "cors": dict.fromkeys((2, 6), "a site that --cors does not list is refused"),
    "watch-history": {
        **dict.fromkeys((28, 29), "the deletion of /d is no event for /dd"),
        **dict.fromkeys((39, 40), "quorum=true does not turn a watch into a read"),
    },
    "watch-stream": {10: "a stream ends after a past event, instead of falling silent"},
}

V2_REPLACED_FORMS: Mapping[str, Mapping[int, str]] = {
    "content-types": dict.fromkeys((*range(4, 9), *range(13, 19), 20), "value="),
    "form-parsing": dict.fromkeys((10, 13, 16, 17), "value="),
    "query-vs-body": {12: ""},
}
"""Lists the writes whose body etcd ignores, and vard_http does not.

Later steps depend on them, so each is sent with this form, which is what etcd has made of it.
"""

CORS_AS_IN_ETCD = "--cors=*"
"""Gives both servers etcd's default, for comparisons that include the headers."""

NEEDS_AUTH = "as in 3.4.42, an unauthenticated client is rejected"
LATER_RPC = "the RPCs and paths of later versions are served under every claim"
V3_DEPARTURES: Mapping[str, Mapping[int, str]] = {
    "auth-nopassword": dict.fromkeys((14, 15), "nobody can log in with the empty password"),
    "auth-tokens": dict.fromkeys((21, 23), "as in 3.5.32, a token may follow the word Bearer"),
    "gw-headers": dict.fromkeys((0, 1), "a site that --cors does not list is refused"),
    "gw-paths": dict.fromkeys((11, 12, 13), LATER_RPC),
    "grpc-layer": dict.fromkeys((2, 3, 4), LATER_RPC),
    "lock": dict.fromkeys((5, 6), "a repeated Lock writes its key again"),
    "election": {24: "a repeated Campaign writes its key again, even with the same value"},
    "cluster-learner": {10: "as in 3.5.31, a learner stays a learner when its URLs change"},
    "auth-kv": dict.fromkeys((56, 57), "as in 3.4.42, only root may compact"),
    "auth-txn": {
        18: "a put that returns the previous value needs read permission",
        21: "permissions are checked in nested transactions too",
        22: "permissions are checked in nested transactions too",
        27: "step 18 would have created a revision",
    },
    "maint-alarm-nospace": dict.fromkeys((26, 27, 32), "as in 3.5.33, all puts count"),
    "auth-watch": dict.fromkeys((17, 19, 23), "an unbounded range needs an unbounded permission"),
    "auth-lease": dict.fromkeys((11, 12, *range(22, 28), 30, 31, 33, 34), NEEDS_AUTH),
    "auth-admin": {
        **dict.fromkeys((20, 24, 25, 26, 77, 82, 83), NEEDS_AUTH),
        44: "as in 3.4.42, only root may move the leader",
        67: "a snapshot has a different size",
    },
}
"""Lists the steps that are skipped because vard_http differs on purpose, with the reason."""


TODAY_DEPARTURES: Mapping[str, Mapping[int, str]] = {
    "gone": {0: "/config/local/log stays under every claim"},
    "watch-changes": dict.fromkeys((6, 9), "a progress request always gets a response"),
    "downgrade": dict.fromkeys((6, 7), "there is no version to downgrade to"),
    "auth-hashed": {
        10: "a password of more than 72 bytes is accepted",
        **dict.fromkeys((21, 22), "UserAdd uses a given hash instead of the empty password"),
        **dict.fromkeys((9, 30), "UserChangePassword without a password is rejected"),
    },
    "range-changes": {6: "as in 3.4, keys_only keeps the lease"},
}
"""Lists the steps that are skipped because vard_http differs on purpose, with the reason."""


def without_repeated_events(stream: bytes) -> bytes:
    """Returns a v2 stream with each event once. etcd sends the removal of the watched key twice."""
    return b"".join(line for line, _ in groupby(stream.splitlines(keepends=True)))
