"""Gives each component its logger, which works both in a server and in a library.

The `vard-http` command configures structlog (logs.py), and all events go there. An embedded member
must neither configure its host's logging nor print anything. So its events go to the standard
library's logger `vard_http`, which is silent unless the host has installed a handler.
"""

import logging
from collections.abc import Callable
from contextvars import ContextVar
from functools import cached_property
from typing import Any, Final

type Sink = Callable[[str, str, str, dict[str, Any]], None]
"""A Sink receives the component's name, the level's name, the event and its fields."""

current_sink: Final[ContextVar[Sink | None]] = ContextVar("sink", default=None)
"""An embedded member sets this, and its tasks and callbacks inherit it."""

# Without any handler, the logging module would print warnings to stderr.
logging.getLogger("vard_http").addHandler(logging.NullHandler())


class Logger:
    """Logs the events of one component, with structlog's calling convention."""

    def __init__(self, component: str) -> None:
        self._component = component

    def debug(self, event: str, /, **fields: Any) -> None:
        self._log("debug", event, fields)

    def info(self, event: str, /, **fields: Any) -> None:
        self._log("info", event, fields)

    def warning(self, event: str, /, **fields: Any) -> None:
        self._log("warning", event, fields)

    def error(self, event: str, /, **fields: Any) -> None:
        self._log("error", event, fields)

    def critical(self, event: str, /, **fields: Any) -> None:
        self._log("critical", event, fields)

    def exception(self, event: str, /, **fields: Any) -> None:
        """Logs an error with the traceback of the exception that is being handled."""
        self._log("error", event, {"exc_info": True, **fields})

    @cached_property
    def _structlog(self) -> Any:
        import structlog

        return structlog.get_logger(self._component)

    def _log(self, level: str, event: str, fields: dict[str, Any]) -> None:
        if sink := current_sink.get():
            sink(self._component, level, event, fields)
            return
        import structlog  # Commands use code that can log, and this import would slow them down.

        if structlog.is_configured():
            getattr(self._structlog, level)(event, **fields)
        else:
            log_to_stdlib(self._component, level, event, fields)


def log_to_stdlib(component: str, level: str, event: str, fields: dict[str, Any]) -> None:
    """Passes an event to the standard library's logger `vard_http.COMPONENT`. This is a Sink."""
    exc_info = fields.pop("exc_info", None)
    fields.pop("notice", None)
    pairs = "".join(f" {key}={printable(value)}" for key, value in fields.items())
    number = logging.getLevelNamesMapping()[level.upper()]
    logger = logging.getLogger(f"vard_http.{component}")
    logger.log(number, "%s%s", printable(event), pairs, exc_info=exc_info)


def printable(value: object) -> str:
    """Escapes unprintable characters, so that untrusted input cannot forge a log line."""
    text = str(value)
    return text if text.isprintable() else text.encode("unicode_escape").decode()
