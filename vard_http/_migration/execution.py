"""Executes the steps of a plan (plan.py) on a cluster, by concurrent v2 requests."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterator, Sequence
from typing import Final

import msgspec

from vard_http._migration.plan import Step
from vard_http.client import (
    Client,
    ClientError,
    ClusterUnavailable,
    KeyNotFound,
    RaftInternal,
    Result,
    keys,
)
from vard_http.client._tree import text_of
from vard_http.client.requests import Call
from vard_http.client.runtime.sync import wait_for

CONCURRENT_REQUESTS: Final = 16

_BATCH_STEPS: Final = 512
"""The caller gets the results, and shows its progress, after this many steps."""

_FATAL_ERRORS: Final = (ClusterUnavailable, RaftInternal)
"""After one of these errors, every further write would fail the same way, and slowly."""


class StepResult(msgspec.Struct, frozen=True):
    """Reports one attempted step. `error` is None if the step succeeded.

    After a success, `modified` is the node's modifiedIndex, or 0 if the node was removed.
    """

    step: Step
    error: ClientError | None
    modified: int = 0


type Send = Callable[[Call[Result]], Awaitable[Result]]


async def execute_step(send: Send, step: Step) -> int:
    """Returns the node's new modifiedIndex, or 0 if it was removed. Raises ClientError."""
    path = text_of(step.path)
    entry = step.entry
    existing = step.existing
    if step.action == "remove":
        with contextlib.suppress(KeyNotFound):  # it expired, or another client removed it
            if entry.is_directory:
                await send(keys.delete(path, dir=True))
            else:
                await send(keys.delete(path, prev_index=entry.modified))
        return 0
    if entry.value is None:
        call = keys.make_directory(path, ttl=entry.ttl, prev_exist=existing is not None)
        result = await send(call)
        # For an existing directory the server reports a new index, but does not store it.
        return result.node.modified_index if existing is None else existing.modified
    value = text_of(entry.value)
    if existing is None:
        call = keys.set(path, value, ttl=entry.ttl, prev_exist=False)
    else:
        call = keys.set(path, value, ttl=entry.ttl, prev_index=existing.modified)
    return (await send(call)).node.modified_index


def execute_phases(
    client: Client,
    phases: Sequence[Sequence[Step]],
    execute: Callable[[Send, Step], Awaitable[int]] = execute_step,
) -> Iterator[StepResult]:
    """Executes the steps phase by phase, and yields the result of each attempted step.

    A failed step does not stop the others, unless the cluster is unavailable or rejects all writes.
    `execute` runs on the client's event loop, because a change of threads costs as much as a write.
    """
    is_aborted = False

    async def work(steps: Iterator[Step], results: list[StepResult]) -> None:
        nonlocal is_aborted
        while not is_aborted and (step := next(steps, None)):
            try:
                results.append(StepResult(step, None, await execute(client._call, step)))
            except ClientError as error:
                is_aborted |= isinstance(error, _FATAL_ERRORS)
                results.append(StepResult(step, error))

    async def run_batch(steps: Iterator[Step]) -> list[StepResult]:
        results: list[StepResult] = []
        await asyncio.gather(*(work(steps, results) for _ in range(CONCURRENT_REQUESTS)))
        return results

    for phase in phases:
        for start in range(0, len(phase), _BATCH_STEPS):
            yield from wait_for(run_batch(iter(phase[start : start + _BATCH_STEPS])))
