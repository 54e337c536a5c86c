"""Executes the plan of a v3 load, in transactions of many conditional writes."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from vard_http._migration.execution import StepResult
from vard_http._migration.plan import Step
from vard_http._vardctl.apis.v3.dump_format import DumpedKey, DumpedLease
from vard_http.client import ClientError, ClusterUnavailable, v3
from vard_http.client._error_texts import ErrorText
from vard_http.client.v3._batches import Batcher, size_of_write
from vard_http.client.v3.keys import commit, compare_mod_revision, key_range, put_operation
from vard_http.client.v3.messages import NOT_FOUND


class Loader:
    """Writes the keys in `wanted`, and grants each lease just before its first key."""

    def __init__(self, client: v3.Client, wanted: Mapping[bytes, DumpedKey]) -> None:
        self._client = client
        self._wanted = wanted
        self._lease_ids: dict[DumpedLease, int] = {}

    def execute(self, steps: Sequence[Step]) -> Iterator[StepResult]:
        """Yields the result of each attempted step.

        A failed step does not stop the others, unless the cluster is unavailable or out of space.
        """
        batcher = Batcher(
            self._send,
            lambda step: size_of_write(step.path, step.entry.value),
            is_of_one_write=lambda error: not _is_fatal(error),
        )
        for batch, error in batcher.send(steps):
            yield from (StepResult(step, error) for step in batch)
            if _is_fatal(error):
                return

    def _send(self, batch: Sequence[Step]) -> None:
        """Commits the steps. A lease that has expired since an earlier batch is granted again."""
        try:
            self._commit(batch)
        except v3.Refused as error:
            if error.code != NOT_FOUND:
                raise
            for step in batch:
                if step.action != "remove" and (lease := self._wanted[step.path].lease):
                    self._lease_ids.pop(lease, None)
            self._commit(batch)

    def _commit(self, batch: Sequence[Step]) -> None:
        comparisons = [
            compare_mod_revision(step.path, step.existing.modified if step.existing else 0)
            for step in batch
        ]
        self._client.call(commit(comparisons, [self._operation(step) for step in batch]))

    def _operation(self, step: Step) -> dict[str, Any]:
        if step.action == "remove":
            return {"request_delete_range": key_range(step.path, prefix=False)}
        value, lease = self._wanted[step.path]
        return put_operation(step.path, value, 0 if lease is None else self._lease_id(lease))

    def _lease_id(self, lease: DumpedLease) -> int:
        """Grants a lease unless it exists. It keeps its ID, so that its owner can renew it."""
        if lease not in self._lease_ids:
            try:
                self._lease_ids[lease] = self._client.grant(lease.ttl, lease=lease.id)
            except v3.Refused as error:
                if not (error.lease_exists and lease.id):
                    raise
                self._lease_ids[lease] = lease.id
        return self._lease_ids[lease]


def _is_fatal(error: ClientError | None) -> bool:
    """Returns whether every further write would fail in the same way."""
    return isinstance(error, ClusterUnavailable) or ErrorText.NO_SPACE.matches(error)
