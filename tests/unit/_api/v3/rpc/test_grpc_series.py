"""Checks that a series is framed as if each message had been encoded for its watcher."""

from hypothesis import given
from hypothesis import strategies as st

from vard_http._api.v3.rpc.grpc_series import Series
from vard_http._api.v3.rpc.grpc_wire import MESSAGE_PREFIX_BYTES
from vard_http._protobuf.messages import ResponseHeader, WatchResponse
from vard_http._protobuf.protobuf import decode, encode

_ids = st.lists(st.sampled_from([0, 1, 2, 127, 128, 1 << 20, -2]), min_size=1, max_size=8)


def response(revision, watch_id=0):
    return WatchResponse(header=ResponseHeader(revision=revision), watch_id=watch_id)


def unframed(data):
    while data:
        end = MESSAGE_PREFIX_BYTES + int.from_bytes(data[:MESSAGE_PREFIX_BYTES])
        yield decode(WatchResponse, data[MESSAGE_PREFIX_BYTES:end])
        data = data[end:]


@given(st.lists(st.integers(1, 1 << 40), min_size=1, max_size=5), st.lists(_ids, max_size=3))
def test_each_stream_gets_each_response_with_each_of_its_ids(revisions, streams):
    series = Series(map(response, revisions))
    for ids in streams:
        data = series.framed(tuple(encode(WatchResponse(watch_id=each)) for each in ids))
        assert list(unframed(data)) == [response(at, each) for at in revisions for each in ids]
