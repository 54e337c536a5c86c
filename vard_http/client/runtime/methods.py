"""Builds methods that block on a blocking object and are awaited on an async one.

Each decorator wraps one kind of implementation: a coroutine, a function that returns a `Call`, an
`Operation`, or a pair of classes. Type checkers and `help()` see the right signature in both cases.
"""

import functools
import inspect
import re
from annotationlib import Format
from collections.abc import Callable, Coroutine
from types import MethodType
from typing import Any, Concatenate, overload

from vard_http.client.requests import Call
from vard_http.client.runtime.sync import Asynchronous, Blocking
from vard_http.client.transport.exchange import Operation


class DualMethod[**P, T, A]:
    """Returns T when it is called on a blocking object, and A on an async one."""

    def __init__(self, method: Callable[..., Any], wrapped: Any, result: str = "") -> None:
        """Gives `method` the name, docstring and signature of `wrapped`.

        `result` replaces the return type that `help()` shows.
        """
        self._unnamed = method
        self._wrapped = wrapped
        self._result = result

    @functools.cached_property
    def _method(self) -> Callable[..., Any]:
        """Waits for the first use, because describing all methods would slow down the import."""
        method, wrapped, result = self._unnamed, self._wrapped, self._result
        functools.update_wrapper(method, wrapped, updated=())
        method.__doc__ = inspect.getdoc(wrapped)
        signature = inspect.signature(wrapped, annotation_format=Format.STRING)
        parameters = [inspect.Parameter("self", inspect.Parameter.POSITIONAL_ONLY)]
        for name, parameter in signature.parameters.items():
            if name not in ("self", "client"):
                parameters.append(parameter)
        # The caller receives the result of a Call or Operation, not the object itself.
        annotation = str(signature.return_annotation)
        result = result or re.sub(r"^(Call|Operation)\[(.*)\]$", r"\2", annotation)
        method.__signature__ = inspect.Signature(  # type: ignore[attr-defined]  # for help()
            parameters, return_annotation=result
        )
        return method

    @overload
    def __get__(self, instance: None, owner: object) -> Callable[..., Any]: ...

    @overload
    def __get__(self, instance: Blocking, owner: object) -> Callable[P, T]: ...

    @overload
    def __get__(self, instance: Asynchronous, owner: object) -> Callable[P, A]: ...

    def __get__(self, instance: Any, owner: object) -> Any:
        return self._method if instance is None else MethodType(self._method, instance)


type AwaitableMethod[**P, T] = DualMethod[P, T, Coroutine[Any, Any, T]]


def coroutine_method[**P, T](
    function: Callable[Concatenate[Any, P], Coroutine[Any, Any, T]],
) -> AwaitableMethod[P, T]:
    """Returns a method that runs the coroutine function `function`."""

    def method(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> Any:
        return self._run(function(self, *args, **kwargs))

    return DualMethod(method, function)


def call_method[**P, T](function: Callable[P, Call[T]]) -> AwaitableMethod[P, T]:
    """Returns a client method that builds a `Call` with `function` and sends it."""

    def method(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> Any:
        return self.call(function(*args, **kwargs))

    return DualMethod(method, function)


def operation_method[**P, T](
    function: Callable[Concatenate[Any, P], Operation[T]],
) -> AwaitableMethod[P, T]:
    """Returns a method that executes the `Operation` which `function` returns."""

    def method(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> Any:
        return self._run(self._execute(function(self, *args, **kwargs)))

    return DualMethod(method, function)


def acquiring_method[**P, T](
    function: Callable[Concatenate[Any, P], Operation[T]],
) -> AwaitableMethod[P, T]:
    """Returns an `operation_method` whose resource is released if the caller is interrupted."""

    def method(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> Any:
        return self._run_or_end(self._execute(function(self, *args, **kwargs)))

    return DualMethod(method, function)


def factory_method[**P, T, A](
    blocking: Callable[Concatenate[Any, P], T], asynchronous: type[A]
) -> DualMethod[P, T, A]:
    """Returns a client method that instantiates whichever of two classes matches the client."""

    def method(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> Any:
        resource_class: Any = blocking if isinstance(self, Blocking) else asynchronous
        return resource_class(self, *args, **kwargs)

    return DualMethod(method, blocking, blocking.__name__)
