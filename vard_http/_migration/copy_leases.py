"""Copies v3 leases into a running server, and keeps them alive during the import.

The holder of a lease renews it only in the source. So that a slow import does not lose the lease's
keys, it is renewed in the target for as long as the source has it.
"""

import contextlib
import threading
from typing import Final, Self

from vard_http._backup.etcd.database import MISSING_LEASE_SECONDS
from vard_http._migration.execution import CONCURRENT_REQUESTS
from vard_http._migration.v3_server import V3Server
from vard_http._util import clocks, threads
from vard_http.client import ClientError
from vard_http.client.v3 import KeyValue, Refused, keys, leases
from vard_http.client.v3.messages import NOT_FOUND

_RENEWALS_PER_TTL: Final = 3
_POLL_INTERVAL_SECONDS: Final = 0.2


class LeaseCopier:
    """Grants the source's leases in the target. It renews them within `with`."""

    def __init__(self, source: V3Server, target: V3Server) -> None:
        self._source = source
        self._target = target
        self.has_lapsed = False
        """Set when a lease has expired in the target, and its keys must be copied again."""
        self.orphans: dict[bytes, int] = {}
        """Maps the keys that have outlived their lease in the source to that lease's ID."""
        self._renewals: dict[int, float] = {}
        """Maps each copied lease to the clocks.monotonic() at which to renew it."""
        self._expired: set[int] = set()
        """The source has reported these leases as expired."""
        self._revoked: set[int] = set()
        """The source did not even list these leases at the start of a pass."""
        self._renewing = threading.Lock()
        self._stopped = threads.Event()
        self._thread = threads.Thread(target=self._keep_renewing, name="leases", daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopped.set()
        self._thread.join()

    def begin_pass(self) -> None:
        """Finds the expired leases that the source has revoked, which also deletes their keys."""
        self.has_lapsed = False
        if self._expired:
            listed = self._source.call(leases.leases())
            self._revoked = self._expired.difference(listed)
            self._expired = set(self._revoked)  # The others may have been granted again.

    def keep(self, lease: int) -> bool:
        """Makes sure that the target has a lease from now on. Returns False if it has expired."""
        if lease in self._renewals:
            return True
        if lease in self._expired:
            return False
        status = self._source.call(leases.time_to_live(lease))
        if status is None:
            self._expired.add(lease)
            return False
        if not self._grant(lease, status.granted_ttl):
            self._renew(lease, status.granted_ttl)  # An earlier import has granted it.
        return True

    def prepare(self, kv: KeyValue) -> bool:
        """Provides a key's lease in the target. Returns False if the key is about to expire."""
        if kv.lease not in self._revoked:
            return not kv.lease or self.keep(kv.lease)
        # The key has outlived its lease, so the source will never delete it.
        self.orphans[kv.key] = kv.lease
        if kv.lease not in self._renewals:
            self._grant(kv.lease, MISSING_LEASE_SECONDS)
        return True

    def forget(self, lease: int) -> None:
        """Makes the next `keep` look at both servers again, as the target may lack the lease."""
        self._renewals.pop(lease, None)

    def renew_due(self) -> None:
        """Renews the leases of which a third of the TTL has passed. Raises ClientError."""
        with self._renewing:
            now = clocks.monotonic()
            due = [lease for lease, at in self._renewals.copy().items() if at <= now]
            with threads.ThreadPoolExecutor(CONCURRENT_REQUESTS) as pool:
                list(pool.map(self._renew_if_alive, due))

    def _keep_renewing(self) -> None:
        while not self._stopped.wait(_POLL_INTERVAL_SECONDS):
            # The leases stay due. If the error lasts, the import's own requests report it.
            with contextlib.suppress(ClientError):
                self.renew_due()

    def _renew_if_alive(self, lease: int) -> None:
        if self._stopped.is_set():
            return
        status = self._source.call(leases.time_to_live(lease))
        if status is None:
            self.forget(lease)
        else:
            self._renew(lease, status.granted_ttl)

    def _renew(self, lease: int, ttl: int) -> None:
        try:
            self._target.call(leases.keep_alive(lease))
        except Refused as error:
            if error.code != NOT_FOUND:
                raise
            self.has_lapsed = True
            self._grant(lease, ttl)
        else:
            self._schedule(lease, ttl)

    def _grant(self, lease: int, ttl: int) -> bool:
        """Grants a lease in the target. Returns False if it existed."""
        try:
            self._target.call(keys.grant(ttl, lease=lease).repeatable())
        except Refused as error:
            if not error.lease_exists:
                raise
            return False
        self._schedule(lease, ttl)
        return True

    def _schedule(self, lease: int, ttl: int) -> None:
        self._renewals[lease] = clocks.monotonic() + ttl / _RENEWALS_PER_TTL
