"""Writes docs/reference/python-classes.md from the clients' docstrings.

`make docs` runs it every time, so the page is not in the repository.
"""

import inspect
import re
from annotationlib import Format, get_annotations
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType
from typing import Any, Final

from tests.harness.paths import ROOT
from vard_http import client
from vard_http.client import v3
from vard_http.client.recipes.keepalive import KeepAlive
from vard_http.client.recipes.mirror import Mirror

HEAD: Final = """# Reference of the Python clients

This page is generated from the docstrings.
[The Python client](../guides/python-client.md) is the guide.
"""
_RETURNED_CLASSES: Final = {"v3": (KeepAlive, Mirror)}
"""No package exports these classes, but the clients return instances of them."""
_MAX_SIGNATURE_COLUMNS: Final = 88


def write(page: Path) -> None:
    """Writes the page."""
    page.write_text("\n".join([HEAD, *_section("v3", v3), *_section("v2", client)]))


def _section(title: str, module: ModuleType) -> Iterator[str]:
    """Yields the Markdown for the classes and then the errors that a package exports."""
    exported = dict(inspect.getmembers(module, inspect.isclass))
    errors = {name: each for name, each in exported.items() if issubclass(each, Exception)}
    exported |= {each.__name__: each for each in _RETURNED_CLASSES.get(title, ())}
    yield f"## {title}\n"
    for name in sorted(exported.keys() - errors.keys()):
        if name.removeprefix("Async") in exported.keys() - {name}:
            continue
        yield f"### {name}\n\n{inspect.getdoc(exported[name]) or ''}\n"
        if f"Async{name}" in exported:
            yield f"`Async{name}` has the same methods, to be awaited.\n"
        yield from _members(name, exported[name])
    yield f"### Errors of {title}\n"
    for name, each in sorted(errors.items()):
        yield f"- `{name}`: {' '.join((inspect.getdoc(each) or '').split())}"
    yield ""


def _members(name: str, cls: type) -> Iterator[str]:
    """Yields the Markdown for a class's constructor, methods and properties, with inherited
    ones."""
    ours = [base for base in cls.__mro__ if base.__module__.startswith("vard_http.")]
    constructors = (vars(base).get("__init__") for base in ours)
    record = cls if hasattr(cls, "__match_args__") else None
    found: dict[str, Any] = {
        name: next((each for each in constructors if each and each.__doc__), record)
    }
    for base in reversed(ours):
        found |= {member: getattr(cls, member) for member in vars(base) if member[0] != "_"}
    for member, value in found.items():
        doc = inspect.getdoc(value)
        if isinstance(value, property):
            shown = f"{member}: {get_annotations(value.fget, format=Format.STRING)['return']}"
        elif callable(value) and doc:
            shown = _signature(member, value)
        else:
            continue
        head = f"#### {member}\n\n" if member != name else ""
        yield f"{head}```python\n{shown}\n```\n"
        if value is not cls:
            yield f"{doc or ''}\n"


def _signature(name: str, value: Any) -> str:
    """Formats a signature on one line, or with one line a parameter if that is too long."""
    signature = inspect.signature(value, annotation_format=Format.STRING)
    public = [each for each in signature.parameters.values() if each.name != "self"]
    line = name + _plain(str(signature.replace(parameters=public)))
    if len(line) <= _MAX_SIGNATURE_COLUMNS:
        return line
    tail = line[line.rindex(")") :]
    parameters = [_plain(str(each)) for each in public]
    named = next((at for at, each in enumerate(public) if each.kind is each.KEYWORD_ONLY), None)
    if named is not None:
        parameters.insert(named, "*")
    return "\n".join([f"{name}(", *(f"    {each}," for each in parameters), tail])


def _plain(signature: str) -> str:
    """Removes the quotes around annotations, and the suffix T of type variables."""
    text = re.sub(r"ForwardRef\(('[^']*')\)", r"\1", signature)
    text = re.sub(r"(: |-> )'([^']*)'", r"\1\2", text)
    return re.sub(r"\b([A-Z][a-z]+)T\b", r"\1", text)


if __name__ == "__main__":
    write(ROOT / "docs" / "reference/python-classes.md")
