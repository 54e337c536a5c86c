"""The arguments of the clients' constructors."""

import inspect

import pytest

from vard_http.client import AsyncClient, Client, Tls, v3
from vard_http.client.base import ClientOptions

pytestmark = pytest.mark.ci

each_client = pytest.mark.parametrize("kind", [Client, AsyncClient, v3.Client, v3.AsyncClient])


@each_client
def test_every_argument_is_declared_for_type_checkers(kind):
    assert list(inspect.signature(kind).parameters) == list(ClientOptions.__annotations__)


@each_client
def test_the_scheme_of_host_and_port_follows_the_tls_options(kind, monkeypatch):
    assert kind("a:1, [::1]:2").endpoints == ("http://a:1", "http://[::1]:2")
    assert kind("a:1,http://b:2", tls=Tls(verify=False)).endpoints == ("https://a:1", "http://b:2")
    monkeypatch.setenv("ETCDCTL_ENDPOINTS", "a:1")
    assert kind.from_env().endpoints == ("http://a:1",)
    monkeypatch.setenv("ETCDCTL_INSECURE_SKIP_TLS_VERIFY", "true")
    assert kind.from_env().endpoints == ("https://a:1",)
