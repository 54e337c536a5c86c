"""Generates requests that make nodes expire within two seconds, in a deterministic order."""

from dataclasses import replace

from tests.e2e.conformance.chooser import Chooser
from tests.e2e.conformance.draft import PREFIX, Parameter, RequestDraft
from tests.e2e.conformance.steps import Expire, SingleRequest

SENTINEL_KEY = b"zguard"
"""No other key is a prefix of this one, which matters because past events match by prefix."""


def expire_step(category: str, choose: Chooser) -> Expire:
    """Returns a random expiry recipe. Only its last request may expire a node immediately."""
    key = choose.key() or b"/a"
    short = (b"ttl", b"1")
    now = (b"ttl", b"0")
    value = (b"value", choose.value())
    exist = (b"prevExist", b"true")
    endless = (b"ttl", b"9223372036")  # With a condition, etcd would expire the key at once.

    def put(*parameters: Parameter, below: bytes = b"", method: str = "PUT") -> SingleRequest:
        return RequestDraft(category, method, key + below, form=list(parameters)).to_step()

    # Each recipe is the sentinel's TTL and the requests.
    recipes: tuple[tuple[bytes, list[SingleRequest]], ...] = (
        (b"1", [put(value, now)]),
        (b"1", [put(value, now, method="POST")]),
        (b"1", [put(value), put(value, now, exist)]),
        (b"1", [put(value, endless)]),
        (b"2", [put(value, short), put(short, (b"refresh", b"true"))]),
        (b"2", [put(value, short, method="POST"), put(value, short, method="POST")]),
        (b"2", [put(value, short), put(value)]),
        (b"2", [put(short, (b"dir", b"true")), put(value, short, below=b"/x")]),
        (b"2", [put(value, short, below=b"/x"), put(short, exist, (b"dir", b"true"))]),
        (b"2", [put(value, short, below=b"/x"), put(value, now, below=b"/_y")]),
    )
    sentinel_ttl, requests = choose.random.choice(recipes)
    form = [(b"value", b""), (b"ttl", sentinel_ttl)]
    sentinel = RequestDraft(category, "PUT", b"/" + SENTINEL_KEY, form=form).to_step()
    sentinel = replace(sentinel, key=None)
    return Expire(category, sentinel, PREFIX + b"/" + SENTINEL_KEY, tuple(requests))
