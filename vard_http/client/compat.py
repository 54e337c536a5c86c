"""Supports the old names that programs written for earlier releases still use."""

import functools
from collections.abc import Callable
from typing import Any, TypeVar, cast

F = TypeVar("F", bound=Callable[..., Any])


def renamed_keywords(**new_names: str) -> Callable[[F], F]:
    """Makes a function also accept its keyword arguments under their old names.

    For example, `@renamed_keywords(old="new")` passes `old=1` on as `new=1`.
    """

    def decorate(function: F) -> F:
        @functools.wraps(function)
        def wrapper(*args: Any, **kwargs: Any) -> Any:
            return function(*args, **{new_names.get(name, name): kwargs[name] for name in kwargs})

        return cast(F, wrapper)

    return decorate
