"""The clocks that a member reads. The simulator and the tests replace them here.

These are the standard library's own functions, so no call is added to a request. Look one up at
each use, as in `clocks.monotonic()`: a name that is bound at import, even as the default of an
argument, keeps the real clock.
"""

from collections.abc import Callable
from datetime import datetime, tzinfo
from importlib.machinery import BuiltinImporter
from importlib.util import module_from_spec
from time import sleep
from types import ModuleType

__all__ = ["monotonic", "now", "perf_counter", "process_time", "sleep", "time", "time_ns"]


def _load_time_module() -> ModuleType:
    """Returns a second instance of the module `time`, with function objects of its own.

    An embedded member must keep real time while its host's tests fake it. freezegun replaces the
    functions of `time` there and in every module that has imported one, but it does not know these.
    """
    spec = BuiltinImporter.find_spec("time")
    assert spec is not None
    module = module_from_spec(spec)
    BuiltinImporter.exec_module(module)
    return module


_time = _load_time_module()

monotonic: Callable[[], float] = _time.monotonic
perf_counter: Callable[[], float] = _time.perf_counter
process_time: Callable[[], float] = _time.process_time
time: Callable[[], float] = _time.time
time_ns: Callable[[], int] = _time.time_ns


def now(zone: tzinfo | None = None) -> datetime:
    """Does what `datetime.now` does, by this module's clock."""
    return datetime.fromtimestamp(time(), zone)
