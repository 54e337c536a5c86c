"""A dump is rejected wherever it is cut."""

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from vard_http._vardctl.apis.dump_format import (
    DocumentError,
    V2Header,
    encode_v2_file,
    may_be_cut,
    parse_file,
)
from vard_http._vardctl.apis.subtree import pages_of
from vard_http._vardctl.apis.v3.dump_format import V3Header, encode_v3_file, v3_document_of
from vard_http.client._tree import TreeEntry
from vard_http.client.v3 import KeyValue

TAKEN = "2027-01-04T12:00:00Z"

# These look like the end of a file, or make the YAML library write its own end marker.
ENDINGS = [b"\nformat: vardctl-dump\n", b"format: vardctl-dump", b"\n]}\n", b"...", b"a\n\n\n"]

VALUES = st.lists(
    st.sampled_from(ENDINGS) | st.binary(max_size=8) | st.text(max_size=8).map(str.encode),
    max_size=3,
)


def v2_dump(values, file_format):
    tree = {b"/app/%d" % at: TreeEntry(value, 600) for at, value in enumerate(values)}
    return b"".join(encode_v2_file(V2Header(b"/app", 17, TAKEN, True), pages_of(tree), file_format))


def v3_dump(values, file_format):
    pages = [[KeyValue(b"app/%d" % at, value, 0x1234, 1, 1)] for at, value in enumerate(values)]
    text = b"".join(encode_v3_file(V3Header(b"app", 17, TAKEN), pages, lambda _: 600, file_format))
    assert [key.value for key in v3_document_of(parse_file(text)).keys.values()] == values
    return text


def accepted_beginnings(text):
    accepted = []
    for length in range(len(text) + 1):
        try:
            parse_file(text[:length])
        except DocumentError:
            continue
        accepted.append(text[:length])
    return accepted


@pytest.mark.parametrize("file_format", ["json", "yaml"])
@pytest.mark.parametrize("dump", [v2_dump, v3_dump])
@settings(max_examples=10)
@given(values=VALUES)
@example(values=ENDINGS)
@example(values=[])
def test_only_the_final_line_break_may_be_missing(dump, file_format, values):
    text = dump(values, file_format)
    accepted = accepted_beginnings(text)
    assert text in accepted
    assert not may_be_cut(text, parse_file(text))
    assert all(parse_file(beginning) == parse_file(text) for beginning in accepted)
    assert {each.rstrip(b".\n") for each in accepted} == {text.rstrip(b".\n")}


def test_a_yaml_dump_of_0_12_loads_and_is_rejected_unless_cut_after_a_line_of_its_nodes():
    head = f"format: vardctl-dump\nversion: 1\nkey: /app\nindex: 17\ntaken: '{TAKEN}'\n"
    first = f"{head}exact: true\nnodes:\n- key: /app/a\n  value: first\n"
    whole = f"{first}- key: /app/b\n  value: second\n"
    accepted = accepted_beginnings(whole.encode())
    assert all(parse_file(each).nodes for each in accepted)
    assert all(each.endswith(b"\n") for each in accepted)
    assert accepted[-1] == whole.encode()
    assert all(may_be_cut(each, parse_file(each)) for each in accepted)
