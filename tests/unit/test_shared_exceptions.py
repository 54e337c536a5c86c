"""No exception object is shared: each `raise` would add the refused request to its traceback."""

import importlib
import pkgutil

import vard_http


def test_no_module_holds_an_exception_object():
    shared = []
    for found in pkgutil.walk_packages(vard_http.__path__, "vard_http."):
        if found.name.endswith("__main__"):
            continue
        for name, value in vars(importlib.import_module(found.name)).items():
            if isinstance(value, BaseException):
                shared.append(f"{found.name}.{name}")
    assert shared == []
