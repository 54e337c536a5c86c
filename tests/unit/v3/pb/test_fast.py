"""These property tests check that the hand-written encodings agree with the general codec."""

from hypothesis import example, given
from hypothesis import strategies as st

from vard_http.v3.pb import fast
from vard_http.v3.pb import messages as pb
from vard_http.v3.pb.protobuf import decode, encode

MAX_UINT64 = 2**64 - 1
MAX_INT64 = 2**63 - 1

HEADERS = st.builds(
    pb.ResponseHeader,
    cluster_id=st.integers(0, MAX_UINT64),
    member_id=st.integers(0, MAX_UINT64),
    revision=st.integers(1, MAX_INT64),
    raft_term=st.integers(1, MAX_UINT64),
)
LARGEST_HEADER = pb.ResponseHeader(
    cluster_id=MAX_UINT64, member_id=MAX_UINT64, revision=MAX_INT64, raft_term=MAX_UINT64
)

# Lengths on both sides of 127 matter, because longer ones take two bytes.
BYTES = st.binary(max_size=8) | st.binary(min_size=120, max_size=135)


def arguments(header):
    """Returns the arguments from which the encoders build `header`."""
    ids = encode(pb.ResponseHeader(cluster_id=header.cluster_id, member_id=header.member_id))
    return ids, header.revision, header.raft_term


@given(HEADERS)
@example(LARGEST_HEADER)
def test_put_response(header):
    assert fast.encode_put_response(*arguments(header)) == encode(pb.PutResponse(header=header))


@given(HEADERS, BYTES)
@example(LARGEST_HEADER, b"")
def test_range_response(header, kv):
    kvs = [kv] if kv else []
    expected = pb.RangeResponse(header=header, kvs=kvs, count=len(kvs))
    assert fast.encode_range_response(*arguments(header), kv) == encode(expected)


@given(HEADERS)
@example(LARGEST_HEADER)
def test_swap_response(header):
    put = pb.PutResponse(header=pb.ResponseHeader(revision=header.revision))
    responses = [pb.ResponseOp(response_put=put)]
    expected = pb.TxnResponse(header=header, succeeded=True, responses=responses)
    assert fast.encode_swap_response(*arguments(header)) == encode(expected)


@given(
    key=BYTES,
    serializable=st.booleans(),
    option=st.sampled_from([{}, {"range_end": b"z"}, {"revision": 1}, {"keys_only": True}]),
)
@example(key=b"k" * 127, serializable=False, option={})
@example(key=b"k" * 128, serializable=False, option={})
def test_only_a_plain_range_of_a_short_key_is_parsed(key, serializable, option):
    request = encode(pb.RangeRequest(key=key, serializable=serializable, **option))
    is_plain = len(key) <= fast.MAX_ONE_BYTE_VARINT and not option
    assert fast.parse_single_key_range(request) == (key if is_plain else b"")


@given(
    st.lists(st.sampled_from([0, 1, 2, 0x80, *fast.RANGE_KEY_TAG, *fast.RANGE_SERIALIZABLE_TAG]))
)
def test_whatever_is_parsed_means_the_same_to_the_general_decoder(tail):
    request = fast.RANGE_KEY_TAG + bytes(tail)
    key = fast.parse_single_key_range(request)
    if key:
        plain_ranges = (pb.RangeRequest(key=key), pb.RangeRequest(key=key, serializable=True))
        assert decode(pb.RangeRequest, request) in plain_ranges
