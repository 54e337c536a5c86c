"""Two clients that overload the members, for an operator to find."""

import itertools
import random
import threading
from collections.abc import Iterable

from tests.e2e.kubernetes.apiserver import StoreAccess
from tests.e2e.kubernetes.process import WAIT_TIMEOUT_SECONDS
from tests.harness.clients.channels import open_channel
from vard_http._protobuf.messages import PutRequest, RangeRequest
from vard_http._protobuf.protobuf import Message, encode

FLOOD_PREFIX = "/flood/"
FLOOD_KEYS = 10_000
FLOOD_VALUE_BYTES = 2000


def flood(store: StoreAccess, stop: threading.Event) -> None:
    """Writes under FLOOD_PREFIX at the second member, without a pause, until `stop` is set."""
    keys = (f"{FLOOD_PREFIX}{number}".encode() for number in itertools.cycle(range(FLOOD_KEYS)))
    requests = (PutRequest(key=key, value=random.randbytes(FLOOD_VALUE_BYTES)) for key in keys)
    _send(store, store.urls[1], "Put", requests, stop)


def list_everything(store: StoreAccess, stop: threading.Event) -> None:
    """Reads all keys and values at the third member, without a pause, until `stop` is set."""
    # A zero byte is the smallest key. As the end of a range, it means that there is no end.
    everything = RangeRequest(key=b"\0", range_end=b"\0")
    _send(store, store.urls[2], "Range", itertools.repeat(everything), stop)


def _send(
    store: StoreAccess, url: str, method: str, requests: Iterable[Message], stop: threading.Event
) -> None:
    files = (store.ca_file, store.key_file, store.cert_file)
    with open_channel(url.removeprefix("https://"), tls_files=files) as channel:
        call = channel.unary_unary(f"/etcdserverpb.KV/{method}")
        for request in requests:
            if stop.is_set():
                return
            call(encode(request), timeout=WAIT_TIMEOUT_SECONDS)
