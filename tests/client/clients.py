"""Both clients behind one face, so that what holds for one is tried on the other too."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Literal, cast

from vard_http.client import AsyncClient, Client, v3

ClientKind = Literal["blocking", "asynchronous"]


class _SyncAdapter:
    """An asynchronous object whose coroutines are run to their end when they are called."""

    def __init__(self, inner: Any, runner: asyncio.Runner) -> None:
        self._inner = inner
        self._runner = runner

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._inner, name)
        return self._wrapped(found) if callable(found) else found

    def __enter__(self) -> Any:
        self._runner.run(self._inner.__aenter__())
        return self

    def __exit__(self, *error: object) -> None:
        self._runner.run(self._inner.__aexit__(*error))

    def __getitem__(self, key: str) -> Any:
        return self._inner[key]

    def __iter__(self) -> Any:
        return self

    def __next__(self) -> Any:
        return self._runner.run(self._inner.__anext__())

    def _wrapped(self, function: Callable[..., Any]) -> Callable[..., Any]:
        def call(*args: Any, **named: Any) -> Any:
            result = function(*args, **named)
            if inspect.iscoroutine(result):
                return self._runner.run(result)
            if inspect.isgenerator(result):
                return (_SyncAdapter(each, self._runner) for each in result)
            return _SyncAdapter(result, self._runner) if hasattr(result, "__aenter__") else result

        return call


@contextlib.contextmanager
def open_client(
    manner: ClientKind, endpoints: str | Sequence[str] = (), **options: Any
) -> Iterator[Client]:
    """A client of either kind; the asynchronous one is used as if it blocked."""
    kinds = {"blocking": Client, "asynchronous": AsyncClient}
    with _entered(kinds[manner](endpoints, **options)) as client:
        yield cast(Client, client)


@contextlib.contextmanager
def open_v3_client(
    manner: ClientKind, endpoints: str | Sequence[str], **options: Any
) -> Iterator[v3.Client]:
    """The same for the v3 API."""
    kinds = {"blocking": v3.Client, "asynchronous": v3.AsyncClient}
    with _entered(kinds[manner](endpoints, **options)) as client:
        yield cast(v3.Client, client)


@contextlib.contextmanager
def _entered(client: Any) -> Iterator[Any]:
    if hasattr(client, "__enter__"):
        with client:
            yield client
        return
    with asyncio.Runner() as runner, _SyncAdapter(client, runner) as awaited:
        yield awaited
