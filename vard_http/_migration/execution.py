"""Executes the steps of a plan (plan.py) on a cluster, by concurrent v2 requests."""

import contextlib
from collections.abc import Callable, Iterator, Sequence
from typing import Final

import msgspec

from vard_http._migration.plan import Step
from vard_http._util import threads
from vard_http.client import Client, ClientError, ClusterUnavailable, KeyNotFound, RaftInternal
from vard_http.client._tree import text_of

WORKER_THREADS: Final = 16

_FATAL_ERRORS: Final = (ClusterUnavailable, RaftInternal)
"""After one of these errors, every further write would fail the same way, and slowly."""


class StepResult(msgspec.Struct, frozen=True):
    """Reports one attempted step. `error` is None if the step succeeded.

    After a success, `modified` is the node's modifiedIndex, or 0 if the node was removed.
    """

    step: Step
    error: ClientError | None
    modified: int = 0


def execute_phases(
    client: Client,
    phases: Sequence[Sequence[Step]],
    execute: Callable[[Client, Step], int] | None = None,
) -> Iterator[StepResult]:
    """Executes the steps phase by phase, and yields the result of each attempted step.

    A failed step does not stop the others, unless the cluster is unavailable or rejects all writes.
    `execute` replaces the function that sends a step and returns the node's modifiedIndex.
    """
    aborted = threads.Event()

    def attempt(step: Step) -> StepResult | None:
        if aborted.is_set():
            return None
        try:
            return StepResult(step, None, (execute or execute_step)(client, step))
        except ClientError as error:
            if isinstance(error, _FATAL_ERRORS):
                aborted.set()
            return StepResult(step, error)

    with threads.ThreadPoolExecutor(WORKER_THREADS) as pool:
        for phase in phases:
            yield from filter(None, pool.map(attempt, phase))


def execute_step(client: Client, step: Step) -> int:
    """Returns the node's new modifiedIndex, or 0 if it was removed. Raises ClientError."""
    path = text_of(step.path)
    entry = step.entry
    existing = step.existing
    if step.action == "remove":
        with contextlib.suppress(KeyNotFound):  # it expired, or another client removed it
            if entry.is_directory:
                client.delete(path, dir=True)
            else:
                client.delete(path, prev_index=entry.modified)
        return 0
    if entry.value is None:
        result = client.make_directory(path, ttl=entry.ttl, prev_exist=existing is not None)
        # For an existing directory the server reports a new index, but does not store it.
        return result.node.modified_index if existing is None else existing.modified
    value = text_of(entry.value)
    if existing is None:
        return client.set(path, value, ttl=entry.ttl, prev_exist=False).node.modified_index
    return client.set(path, value, ttl=entry.ttl, prev_index=existing.modified).node.modified_index
