"""The recognition of Kubernetes objects in values."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.harness.clients.reports import kubernetes_value
from vard_http._protobuf.kubernetes import describe

POD = kubernetes_value("Pod", "default", "web-0", b"spec" * 1000)


@pytest.mark.parametrize(
    ("value", "summary"),
    [
        (POD, "Pod default/web-0"),
        (POD[:100], "Pod default/web-0"),
        (kubernetes_value("Node", "", "n1"), "Node n1"),
        (b'{"apiVersion":"a/v1","kind":"Foo","metadata":{"name":"x","namespace":"n"}}', "Foo n/x"),
        (b"k8s:enc:aescbc:v1:key1:\xff:\0", "encrypted (aescbc:v1:key1)"),
        (b"k8s:enc:kms:v2:vault:\n", "encrypted (kms:v2:vault)"),
        (b'{"kind":"Foo"}', None),
        (b'{"a":' * 100_000, None),
        (b"k8s\0", None),
        (kubernetes_value("\t", "", ""), None),
        (b"text", None),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_value_is_described_by_its_object(value, summary):
    stored = describe(value)
    assert (stored and stored.summary) == summary


@given(st.integers(0, 40), st.binary(max_size=30))
def test_a_damaged_value_is_no_error(length, garbage):
    stored = describe(POD[:length] + garbage)
    assert stored is None or stored.summary.encode()
