"""scripts/kubernetes_schema.py also compares the decoder with Kubernetes' samples of every kind."""

from base64 import b64encode
from graphlib import TopologicalSorter

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from tests.harness.samples.kube_values import in_json, message, metadata, pod, protobuf, secret
from vard_http._kubernetes import decoding, schema
from vard_http._kubernetes.decoding import decode
from vard_http._kubernetes.display import render, render_pair, to_yaml
from vard_http._kubernetes.managers import changed_by


def test_a_pod_is_shown_as_kubectl_shows_it():
    assert render(pod("nginx:1.29", "helm"), 7).splitlines() == [
        *("apiVersion: v1", "kind: Pod"),
        *("metadata:", "  name: web-0", "  namespace: shop", '  resourceVersion: "7"'),
        *("spec:", "  containers:", "  - image: nginx:1.29", "    name: web"),
    ]


def test_fields_take_their_json_forms():
    volume = message((1, "data"), (2, message((2, message((2, message((1, "1Gi"))))))))
    spec = message((1, volume), (4, 0), (11, 0), (25, (1 << 64) - 5))
    document = decode(protobuf("Pod", metadata("a", (8, message((1, 86400)))), (2, spec)))
    assert document["metadata"]["creationTimestamp"] == "1970-01-02T00:00:00Z"
    assert document["spec"] == {
        "containers": None,
        "volumes": [{"name": "data", "emptyDir": {"sizeLimit": "1Gi"}}],
        "terminationGracePeriodSeconds": 0,
        "priority": -5,
    }


@pytest.mark.parametrize("kind", ["Pod", "Future"])
def test_unknown_and_mistyped_fields_are_shown_by_number(kind):
    fields = (
        (2, 5),
        (90, "a"),
        (90, "b"),
        (91, message((1, 7))),
        (92, b"\xff"),
    )  # 0xff is no text.
    document = decode(protobuf(kind, metadata("a"), *fields))
    assert document["metadata"]["name"] == "a"
    numbered = {name: value for name, value in document.items() if name.startswith("#")}
    assert numbered == {"#2": 5, "#90": ["a", "b"], "#91": {"#1": 7}, "#92": "/w=="}


def test_every_type_in_the_schema_is_defined_and_none_contains_itself():
    uses = {
        name: {field.type for field in schema.fields_of_message(name).values()} - schema.SCALARS
        for name in schema._table()
    }
    assert set(TopologicalSorter(uses).static_order()) == uses.keys()


def test_a_secret_is_masked_but_shows_that_it_has_changed():
    before, after = render_pair(secret("hunter1"), secret("hunter2"))
    shown = before + after + render(secret("hunter2"), 1) + render(secret("hunter2")[:-1], 1)
    assert "hunter" not in shown
    assert b64encode(b"hunter").decode() not in shown
    assert "password: '*** (after)'" in after
    assert "password: aHVudGVyMg==" in render(secret("hunter2"), 1, show_secrets=True)


def test_what_cannot_be_decoded_is_named_with_the_reason(monkeypatch):
    monkeypatch.setattr(decoding, "MAX_FIELDS", 1000)
    values = {
        "encrypted (aescbc:v1:key1)": b"k8s:enc:aescbc:v1:key1:data",
        "cut off": pod("nginx")[:-1],
        "larger than": pod("x" * decoding.MAX_VALUE_BYTES),
        "1,000 fields": protobuf("Pod", *[(9, 1)] * 1001),
        "100 levels": in_json("A", "a", spec="here").replace(b'"here"', b"[" * 200 + b"]" * 200),
    }
    for reason, value in values.items():
        assert reason in render(value, 1)


MESSAGES = st.recursive(
    st.binary(max_size=6) | st.integers(0, (1 << 64) - 1),
    lambda inner: st.lists(st.tuples(st.integers(1, 17), inner)).map(lambda each: message(*each)),
    max_leaves=20,
)


@pytest.mark.ci
@given(st.sampled_from(["Pod", "Secret", "Service", "Future"]), MESSAGES, MESSAGES)
def test_any_content_is_shown(kind, first, second):
    value = protobuf(kind, (1, first), (2, second))
    assert yaml.safe_load(render(value, 1))["kind"] == kind
    assert changed_by(value, value) == ""


@pytest.mark.ci
@given(st.text() | st.text(" \n\t:#-'\"a1"))
def test_any_text_survives_yaml(text):
    assert yaml.safe_load(to_yaml({text: text})) == {text: text}


@pytest.mark.parametrize("text", ["y", "N", "on", "1e3", "08", "0o17", "1_0", "1:30", "", "null"])
def test_text_that_kubectl_would_read_as_another_type_is_quoted(text):
    assert to_yaml({"a": text}) == f'a: "{text}"\n'


def test_the_manager_of_a_change_is_named():
    created, edited = pod("1", "helm"), pod("2", "helm", "kubectl-edit")
    assert changed_by(None, created) == "helm"
    assert changed_by(created, edited) == "kubectl-edit"
    assert changed_by(edited, pod("in the same second", "helm", "kubectl-edit")) == "kubectl-edit"
    assert changed_by(edited, created) == changed_by(edited, None) == ""
