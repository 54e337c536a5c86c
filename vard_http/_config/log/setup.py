"""Configures logging: its level, its outputs, and the formats of etcd's loggers."""

import contextlib
import json
import logging
import sys
from collections.abc import Iterable, Iterator, MutableMapping
from contextvars import ContextVar
from enum import IntEnum
from functools import partial
from pathlib import Path
from typing import Any, Final, TextIO

import structlog
from structlog.processors import CallsiteParameter, CallsiteParameterAdder, format_exc_info
from structlog.typing import Processor

from vard_http._config import Config
from vard_http._config.claim import claim_of
from vard_http._config.log.rotating_file import RotatingFile
from vard_http._util import clocks
from vard_http._util.files import open_or_create
from vard_http._util.logger import Sink, current_sink, log_to_stdlib, printable


class Level(IntEnum):
    """Lists capnslog's log levels, numbered like those of Python's logging module."""

    CRITICAL = 50
    ERROR = 40
    WARNING = 30
    NOTICE = 25
    INFO = 20
    DEBUG = 10
    TRACE = 5


_LEVELS_BY_FLAG_VALUE = {
    "debug": Level.DEBUG,
    "info": Level.INFO,
    "warn": Level.WARNING,
    "error": Level.ERROR,
}
"""Maps values of --log-level to levels. All other values mean CRITICAL."""

_ZAP_LEVEL_NAMES: Final = {Level.WARNING: "warn", Level.NOTICE: "info", Level.CRITICAL: "fatal"}

Event = MutableMapping[str, Any]


def configure(config: Config) -> None:
    """Configures structlog for the process. Raises OSError if a log file cannot be opened."""
    set_level(_level_of(config))
    streams = [_open_output(output, config) for output in config.log_outputs]
    structlog.configure(
        processors=[_level_filter, format_exc_info, *_renderers(config)],
        wrapper_class=structlog.make_filtering_bound_logger(0),
        logger_factory=lambda *names: _Logger(names[0] if names else "vard_http", streams),
        cache_logger_on_first_use=True,
    )
    logging.basicConfig(handlers=[_StdlibHandler()], level=logging.WARNING, force=True)
    # Their warnings can quote credentials, and a backup reports its own failure.
    for library in ("botocore", "urllib3"):
        logging.getLogger(library).setLevel(logging.CRITICAL)


@contextlib.contextmanager
def embedded_log(config: Config) -> Iterator[None]:
    """Routes the log of the current task, and of all that it starts. The process is unaffected.

    Events go to the outputs in `config` if it names any, and otherwise to the standard library's
    logging. Raises OSError if a log file cannot be opened.
    """
    level_filter = _LevelFilter()
    level_filter.level = _level_of(config)
    _current_filter.set(level_filter)
    with contextlib.ExitStack() as files:
        if config.log_outputs == ("default",):
            current_sink.set(_stdlib_sink(config.name, level_filter))
        else:
            current_sink.set(_output_sink(config, level_filter, files))
        yield


def set_level(level: Level) -> None:
    """Sets the lowest level that is logged, also for loggers that already exist."""
    _current_filter.get().level = level


def _level_of(config: Config) -> Level:
    if config.debug:
        return Level.DEBUG
    return _LEVELS_BY_FLAG_VALUE.get(config.log_level, Level.CRITICAL)


def _stdlib_sink(server: str, level_filter: _LevelFilter) -> Sink:
    """Returns a sink that adds the member's name, because a process may have several members."""

    def sink(component: str, level: str, event: str, fields: dict[str, Any]) -> None:
        if Level[level.upper()] >= level_filter.level:
            log_to_stdlib(component, level, event, {"server": server, **fields})

    return sink


def _output_sink(config: Config, level_filter: _LevelFilter, files: contextlib.ExitStack) -> Sink:
    """Returns a sink that writes lines as the `vard-http` command does, until `files` is closed."""
    streams = []
    for output in config.log_outputs:
        streams.append(_open_output(output, config))
        if output in config.log_files:
            files.callback(streams[-1].close)
    processors: list[Processor] = [level_filter, format_exc_info, *_renderers(config)]

    def sink(component: str, level: str, event: str, fields: dict[str, Any]) -> None:
        logger = structlog.BoundLogger(_Logger(component, streams), processors, {})
        getattr(logger, level)(event, **fields)

    return sink


def _renderers(config: Config) -> list[Processor]:
    """Returns the processors that format an event as a line."""
    if config.logger != "zap":
        return [_render_capnslog]
    add_callsite = CallsiteParameterAdder(
        [CallsiteParameter.PATHNAME, CallsiteParameter.LINENO],
        ["logging", "vard_http._util.logger", __name__],
    )
    render = _render_console if config.log_format == "console" else _render_json
    return [add_callsite, partial(render, claim_of(config.claim_version).zap_time_precision)]


def _open_output(output: str, config: Config) -> TextIO | RotatingFile:
    if output not in config.log_files:
        return sys.stdout if output == "stdout" else sys.stderr
    if config.enable_log_rotation:
        return RotatingFile(Path(output), config.log_rotation_config_json)
    opener = partial(open_or_create, mode=0o666)
    return open(output, "a", encoding="utf-8", errors="backslashreplace", opener=opener)


class _LevelFilter:
    """Drops events below the current level, and adds the level to the others.

    structlog has no NOTICE level, so an event selects it with `notice=True`.
    """

    level = Level.INFO

    def __call__(self, _: _Logger, method: str, event: Event) -> Event:
        level = Level.NOTICE if event.pop("notice", False) else Level[method.upper()]
        if level < self.level:
            raise structlog.DropEvent
        event["level"] = level
        return event


_level_filter = _LevelFilter()

_current_filter: Final = ContextVar("level filter", default=_level_filter)
"""An embedded member has a filter of its own."""


class _Logger:
    """Writes formatted lines to the log streams. `name` identifies the component that logs."""

    def __init__(self, name: str, streams: Iterable[TextIO | RotatingFile]) -> None:
        self.name = name
        self._streams = tuple(streams)

    def msg(self, line: str) -> None:
        """Writes a line to every stream. A failing stream, as on a full disk, is ignored."""
        for stream in self._streams:
            with contextlib.suppress(OSError, ValueError):
                stream.write(line + "\n")
                stream.flush()

    debug = info = warning = error = critical = msg


class _StdlibHandler(logging.Handler):
    """Forwards what libraries log through the standard logging module to structlog."""

    def emit(self, record: logging.LogRecord) -> None:
        severe = record.levelno >= logging.ERROR
        log = structlog.get_logger(record.name)
        (log.error if severe else log.warning)(record.getMessage(), exc_info=record.exc_info)


def _render_capnslog(logger: _Logger, _: str, event: Event) -> str:
    """Formats an event as `2026-11-23 14:36:36.923737 I | package: text key=value`."""
    timestamp = clocks.now().isoformat(" ", "microseconds")
    letter = event.pop("level").name[0]
    text = event.pop("event")
    traceback = event.pop("exception", None)
    pairs = "".join(f" {key}={printable(value)}" for key, value in event.items())
    line = f"{timestamp} {letter} | {logger.name}: {printable(text)}{pairs}"
    return f"{line}\n{traceback}" if traceback else line


def _render_json(precision: str, logger: _Logger, _: str, event: Event) -> str:
    """Formats an event as zap does, with `level`, `ts`, `logger`, `caller` and `msg` first."""
    level, timestamp, caller, text = _pop_zap_columns(precision, event)
    line = {"level": level, "ts": timestamp, "logger": logger.name, "caller": caller, "msg": text}
    return _to_json({**line, **event})


def _render_console(precision: str, _logger: _Logger, _: str, event: Event) -> str:
    """Formats an event as zap's console does: columns separated by tabs, then fields as JSON."""
    level, timestamp, caller, text = _pop_zap_columns(precision, event)
    traceback = event.pop("exception", None)
    fields = [_to_json(event)] if event else []
    line = "\t".join([timestamp, level, caller, printable(text), *fields])
    return f"{line}\n{traceback}" if traceback else line


def _pop_zap_columns(precision: str, event: Event) -> tuple[str, str, str, str]:
    """Returns the level, time, caller and message, and leaves only the fields in `event`."""
    level = event.pop("level")
    now = clocks.now().astimezone()
    zone = now.strftime("%z").replace("+0000", "Z")
    source = Path(event.pop("pathname"))
    return (
        _ZAP_LEVEL_NAMES.get(level, level.name.lower()),
        now.replace(tzinfo=None).isoformat("T", precision) + zone,
        f"{source.parent.name}/{source.name}:{event.pop('lineno')}",
        event.pop("event"),
    )


def _to_json(fields: Event) -> str:
    # orjson does not escape non-ASCII text, and rejects surrogates and integers above 64 bits.
    return json.dumps(fields, default=str, separators=(",", ":"))
