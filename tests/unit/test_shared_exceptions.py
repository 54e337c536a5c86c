"""Checks that no module holds a shared exception instance.

Each `raise` of one would extend its traceback, and so keep every rejected request in memory.
"""

import importlib
import pkgutil

import vard_http


def test_no_module_holds_an_exception_object():
    shared = []
    for module in pkgutil.walk_packages(vard_http.__path__, "vard_http."):
        if module.name.endswith("__main__"):
            continue
        for name, value in vars(importlib.import_module(module.name)).items():
            if isinstance(value, BaseException):
                shared.append(f"{module.name}.{name}")
    assert shared == []
