"""Injects a bug by editing the source of one function, so that a mutant need not copy the rest."""

import inspect
import textwrap
from collections.abc import Callable
from types import CodeType

import pytest


def edit(patch: pytest.MonkeyPatch, function: Callable[..., object], old: str, new: str) -> None:
    """Replaces the text `old` with `new` in a function or method that has no closure.

    Unless `old` occurs exactly once, it raises AttributeError, as any other stale patch does.
    """
    source = inspect.getsource(function)
    if source.count(old) != 1:
        raise AttributeError(f"{function.__qualname__} has {old!r} {source.count(old)} times")
    original = function.__code__
    # The empty lines keep the line numbers of tracebacks right.
    edited = "\n" * (original.co_firstlineno - 1) + textwrap.dedent(source.replace(old, new))
    module = compile(edited, original.co_filename, "exec")
    definitions = (each for each in module.co_consts if isinstance(each, CodeType))
    code = next(each for each in definitions if each.co_name == original.co_name)
    patch.setattr(function, "__code__", code)
