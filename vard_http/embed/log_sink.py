"""This module routes the log of an embedded member, without changing its host's logging."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from vard_http.config import Config
from vard_http.logger import Sink, log_to_stdlib


@contextmanager
def embedded_sink(config: Config) -> Iterator[Sink]:
    """Yields a sink that adds the member's name, and passes events to the standard library."""

    def sink(component: str, level: str, event: str, fields: dict[str, Any]) -> None:
        log_to_stdlib(component, level, event, {"server": config.name, **fields})

    yield sink
