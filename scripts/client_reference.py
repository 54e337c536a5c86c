"""`python -m tests.packaging.reference`: writes docs/reference.md from the clients' docstrings.

`make docs` does so each time: the page is not kept in the repository.
"""

from __future__ import annotations

import inspect
import re
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType
from typing import Any, Final

from tests.packaging.distributions import ROOT
from vard_http import client
from vard_http.client import v3
from vard_http.client.living import Kept, Mirror
from vard_http.client.v3.clients import Txn

HEAD: Final = """# Reference of the Python clients

Made from the docstrings. How to use the clients is told for [v3](client-v3.md) and
[v2](client.md).
"""
_MADE: Final = {"v3": (Txn, Kept, Mirror)}
"""What the clients make, and nobody else."""
_LONGEST: Final = 88


def write(page: Path) -> None:
    """The whole page."""
    page.write_text("\n".join([HEAD, *_section("v3", v3), *_section("v2", client)]))


def _section(title: str, module: ModuleType) -> Iterator[str]:
    """What a client's package exports: classes, then errors."""
    exported = {name: each for name, each in vars(module).items() if inspect.isclass(each)}
    errors = {name: each for name, each in exported.items() if issubclass(each, Exception)}
    exported |= {each.__name__: each for each in _MADE.get(title, ())}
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


def _members(name: str, of: type) -> Iterator[str]:
    """The constructor, methods and properties, inherited ones too, in the order of the code."""
    ours = [base for base in of.__mro__ if base.__module__.startswith("vard_http.")]
    made = (vars(base).get("__init__") for base in ours)
    record = of if hasattr(of, "__match_args__") else None
    found: dict[str, Any] = {name: next((each for each in made if each and each.__doc__), record)}
    for base in reversed(ours):
        found |= {member: getattr(of, member) for member in vars(base) if member[0] != "_"}
    for member, value in found.items():
        doc = inspect.getdoc(value)
        if isinstance(value, property):
            shown = f"{member}: {value.fget.__annotations__['return']}"
        elif callable(value) and doc:
            shown = _signature(member, value)
        else:
            continue
        head = f"#### {member}\n\n" if member != name else ""
        yield f"{head}```python\n{shown}\n```\n"
        if value is not of:
            yield f"{doc or ''}\n"


def _signature(name: str, value: Any) -> str:
    """On one line, or with a line for each parameter where that is too long."""
    signature = inspect.signature(value)
    kept = [each for each in signature.parameters.values() if each.name != "self"]
    line = name + _plain(str(signature.replace(parameters=kept)))
    if len(line) <= _LONGEST:
        return line
    behind = line[line.rindex(")") :]
    parameters = [_plain(str(each)) for each in kept]
    named = next((at for at, each in enumerate(kept) if each.kind is each.KEYWORD_ONLY), None)
    if named is not None:
        parameters.insert(named, "*")
    return "\n".join([f"{name}(", *(f"    {each}," for each in parameters), behind])


def _plain(signature: str) -> str:
    """Annotations without quotes, and without the T of a type that stands for another."""
    text = re.sub(r"ForwardRef\(('[^']*')\)", r"\1", signature)
    text = re.sub(r"(: |-> )'([^']*)'", r"\1\2", text)
    return re.sub(r"\b([A-Z][a-z]+)T\b", r"\1", text)


if __name__ == "__main__":
    write(ROOT / "docs" / "reference.md")
