"""v3 keys, transactions and logins, on etcd and on vard_http."""

from collections.abc import Callable

import pytest

from tests.harness.servers.processes import Server
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http.client.v3 import Client, Conflict, KeyValue

pytestmark = pytest.mark.smoke


def test_put_get_and_delete(client: Client) -> None:
    assert client.get("/a") is None
    revision = client.put("/a", "é")
    found = client.get("/a")
    assert found == KeyValue(b"/a", "é".encode(), 0, revision, revision)
    assert (found.name, found.text) == ("/a", "é")
    assert client.delete("/a") == 1
    assert client.delete("/a") == 0
    assert client.get("/a") is None
    old = client.get("/a", revision=revision)
    assert old is not None
    assert old.text == "é"


def test_a_range_of_several_pages_is_read_at_one_revision(client: Client) -> None:
    names = [f"/r/{number:03}" for number in range(450)]
    for first in range(0, 450, 100):
        with client.txn() as txn:
            for name in names[first : first + 100]:
                txn.put(name, name)
    client.put("/s", "")
    found = client.range("/r/")
    assert [kv.text for kv in found] == names
    assert [kv.name for kv in client.range("/r/449", "/z")] == ["/r/449", "/s"]
    client.delete("/r/", prefix=True)
    assert client.range("/r/") == ()
    assert len(client.range("/r/", revision=found.revision)) == 450


@pytest.mark.parametrize("data", [5, None, {"a": 1}])
def test_a_value_that_is_neither_str_nor_bytes_is_rejected(client: Client, data: object) -> None:
    with pytest.raises(TypeError, match="text or bytes"):
        client.put("/a", data)  # type: ignore[arg-type]  # the wrong type is the test


def test_a_put_may_depend_on_the_revision(client: Client) -> None:
    first = client.put("/a", "1", if_revision=0)
    with pytest.raises(Conflict):
        client.put("/a", "2", if_revision=0)
    client.put("/a", "2", if_revision=first)
    with pytest.raises(Conflict):
        client.put("/a", "3", if_revision=first)


def test_a_transaction_commits_its_writes_at_one_revision(client: Client) -> None:
    client.put("/apples", "3")
    with client.txn() as txn:
        apples = txn.get("/apples")
        assert apples is not None
        txn.put("/apples", str(int(apples.value) - 1))
        txn.delete("/none")
        txn.put("/order", "apple")
        own = txn.get("/order")
        assert own is not None
        assert own.text == "apple"
        assert client.get("/order") is None
    written = [(kv.name, kv.text, kv.revision) for kv in client.range("/")]
    assert written == [("/apples", "2", txn.revision), ("/order", "apple", txn.revision)]


@pytest.mark.parametrize(
    ("disturb", "error"),
    [
        (lambda client: client.put("/pears", "1"), Conflict),
        (lambda client: 1 / 0, ZeroDivisionError),
    ],
)
def test_a_transaction_that_fails_writes_nothing(
    client: Client, disturb: Callable[[Client], object], error: type[Exception]
) -> None:
    def write() -> None:
        with client.txn() as txn:
            assert txn.get("/pears") is None
            disturb(client)
            txn.put("/apples", "0")

    with pytest.raises(error):
        write()
    assert client.get("/apples") is None


def test_revoking_a_lease_deletes_its_keys(client: Client) -> None:
    lease = client.grant(60)
    client.put("/leased", "", lease=lease)
    client.revoke(lease)
    assert client.get("/leased") is None


def test_the_client_logs_in_again_when_its_token_is_stale(server: Server) -> None:
    url = server.endpoint.client_url
    with Client(url, timeout=TIMEOUT_SECONDS) as anonymous:
        for path, message in (
            ("user/add", {"name": "root", "password": "secret"}),
            ("role/add", {"name": "root"}),
            ("user/grant", {"user": "root", "role": "root"}),
            ("enable", {}),
        ):
            assert anonymous.request("POST", f"/v3/auth/{path}", json=message).status == 200
    with Client(url, username="root", password="secret", timeout=TIMEOUT_SECONDS) as root:
        try:
            first = root.put("/a", "1")
            root.api.token = "stale.1"
            root.put("/a", "2")
            root.api.token = "stale.1"
            with root.watch("/a", revision=first) as events:
                assert [next(events).kv.text for _ in range(2)] == ["1", "2"]
        finally:
            root.delete("/a")
            root.request("POST", "/v3/auth/disable", json={})
    with Client(url, username="root", password="secret") as without_auth:
        assert without_auth.get("/a") is None
