"""Keeps an embedded server apart from libraries that turn threads into greenlets.

A server's event loop would block all other greenlets, so the program would hang in silence.
Whichever comes second, the start of the server or the monkey patching, raises an error instead.
"""

import contextlib
import importlib
import sys
from collections.abc import Callable
from typing import Any, Final

_GEVENT: Final = "gevent's monkey patching, which `import locust` also does,"
_EVENTLET: Final = "eventlet's monkey patching"


def require_real_threads() -> None:
    """Raises RuntimeError if threads, or the queues between them, have been patched."""
    gevent = sys.modules.get("gevent.monkey")
    if gevent is not None and any(map(gevent.is_module_patched, ("threading", "queue"))):
        raise _conflict(_GEVENT)
    eventlet = sys.modules.get("eventlet.patcher")
    if eventlet is not None and eventlet.is_monkey_patched("thread"):
        raise _conflict(_EVENTLET)


def forbid_patching() -> Callable[[], None]:
    """Makes gevent's `patch_all` raise RuntimeError, until the returned function is called."""

    def on_event(event: Any) -> None:
        is_patch_all = type(event).__name__ == "GeventWillPatchAllEvent"
        if is_patch_all and any(map(event.will_patch_module, ("thread", "queue"))):
            # gevent has already noted the call as done, and would skip a later one.
            sys.modules["gevent.monkey"].saved.pop("_gevent_saved_patch_all_module_settings", None)
            raise _conflict(_GEVENT)

    subscribers = []
    with contextlib.suppress(ImportError):
        # gevent announces its patching through this small library, which it depends on.
        subscribers = importlib.import_module("zope.event").subscribers
    subscribers.append(on_event)
    return lambda: subscribers.remove(on_event)


def _conflict(cause: str) -> RuntimeError:
    return RuntimeError(
        f"an embedded vard_http server needs real threads, and {cause} replaces them or their"
        " queues: run the command `vard-http` in a subprocess instead, or avoid the patching"
        " (for locust, set LOCUST_SKIP_MONKEY_PATCH=1)"
    )
