"""What locks, kept keys and mirrors need of an API, as v3 does it."""

from vard_http.client.errors import KeyNotFound
from vard_http.client.exchange import Operation
from vard_http.client.model import Node
from vard_http.client.space import Lease, Space
from vard_http.client.v3 import keys
from vard_http.client.v3.messages import Api, Refused
from vard_http.client.v3.watching import Compacted, Event, Watching
from vard_http.client.watching import Listening


class LeasedSpace(Space):
    """Queues are as etcdctl's `lock` and `elect` have them: a key's last part is its lease."""

    def __init__(self, api: Api) -> None:
        super().__init__(api.endpoints)
        self._api = api

    def prefix(self, name: str, kind: str = "") -> str:
        return name.rstrip("/") + "/"

    def read(self, prefix: str, *, deep: bool = False) -> Operation[tuple[list[Node], int]]:
        found = yield from keys.read_range(self._api, prefix, None, 0)
        return [Node(kv.name, kv.text, created_index=kv.created) for kv in found], found.revision

    def write(self, key: str, value: str, lease: Lease) -> Operation[None]:
        try:
            yield from self._api.ask("lease/grant", {"ID": lease.id, "TTL": lease.ttl})
        except Refused as refusal:
            if not refusal.lease_exists:
                raise
        yield from self._api.exchange(keys.put(key, value, lease=lease.id).repeatable())

    def post(self, key: str, text: str, lease: Lease) -> Operation[None]:
        return self.write(key, text, lease)

    def posted(self, value: str) -> str:
        return value

    def refresh(self, key: str, lease: Lease, timeout: float) -> Operation[None]:
        answer = yield from self._api.ask("lease/keepalive", {"ID": lease.id}, timeout)
        alive = int(answer.get("result", {}).get("TTL", 0)) > 0
        if not alive or (yield from self._api.exchange(keys.get(key), timeout)) is None:
            raise KeyNotFound(100, "Key not found", key)

    def remove(self, key: str, lease: Lease) -> Operation[None]:
        yield from self._api.exchange(keys.revoke(lease.id))

    def watch(self, key: str, index: int) -> Watching:
        return Watching(self._api, key, prefix=key.endswith("/"), revision=index + 1)

    def change(self, watch: Listening[Event]) -> Operation[Node | None]:
        try:
            kv, deleted = yield from watch.next()
        except Compacted:
            return None
        return Node(kv.name, None if deleted else kv.text)
