"""Opens the blocking or the async client behind one blocking interface.

A test that is written against that interface therefore checks both clients.
"""

import asyncio
import contextlib
import inspect
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Literal, cast

from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http.client import AsyncClient, Client, v3

ClientKind = Literal["blocking", "asynchronous"]


class _SyncAdapter:
    """Wraps an async object and runs each of its coroutines to completion when it is called."""

    def __init__(self, inner: Any, runner: asyncio.Runner) -> None:
        self._inner = inner
        self._runner = runner

    def __getattr__(self, name: str) -> Any:
        attribute = getattr(self._inner, name)
        return self._wrapped(attribute) if callable(attribute) else attribute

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
        def call(*args: Any, **kwargs: Any) -> Any:
            result = function(*args, **kwargs)
            if inspect.iscoroutine(result):
                return self._runner.run(result)
            if inspect.isgenerator(result):
                return (_SyncAdapter(each, self._runner) for each in result)
            return _SyncAdapter(result, self._runner) if hasattr(result, "__aenter__") else result

        return call


@contextlib.contextmanager
def open_client(
    client_kind: ClientKind, endpoints: str | Sequence[str] = (), **options: Any
) -> Iterator[Client]:
    """Opens a v2 client of either kind. The async one is wrapped so that its methods block."""
    kinds = {"blocking": Client, "asynchronous": AsyncClient}
    options.setdefault("timeout", TIMEOUT_SECONDS)
    with _entered(kinds[client_kind](endpoints, **options)) as client:
        yield cast(Client, client)


@contextlib.contextmanager
def open_v3_client(
    client_kind: ClientKind, endpoints: str | Sequence[str], **options: Any
) -> Iterator[v3.Client]:
    """Opens a v3 client of either kind, as `open_client` does."""
    kinds = {"blocking": v3.Client, "asynchronous": v3.AsyncClient}
    options.setdefault("timeout", TIMEOUT_SECONDS)
    with _entered(kinds[client_kind](endpoints, **options)) as client:
        yield cast(v3.Client, client)


@contextlib.contextmanager
def _entered(client: Any) -> Iterator[Any]:
    if hasattr(client, "__enter__"):
        with client:
            yield client
        return
    with asyncio.Runner() as runner, _SyncAdapter(client, runner) as awaited:
        yield awaited
