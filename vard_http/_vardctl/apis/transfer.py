"""`Transfer`, through which `dump` and `load` use either API."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from vard_http._migration.execution import StepResult
from vard_http._migration.plan import Mode, Plan
from vard_http._vardctl.apis.dump_format import DumpFile, FileFormat
from vard_http._vardctl.apis.subtree import Source
from vard_http._vardctl.session import Session

type Writer = Callable[[bytes], object]


class Dump(NamedTuple):
    """A Dump has a `summary` of what was written, and `warnings` about omissions."""

    summary: str
    warnings: Sequence[str]


class Load(NamedTuple):
    """A Load has a `plan`, `warnings` about it, and a function that executes it."""

    plan: Plan
    warnings: Sequence[str]
    execute: Callable[[], Iterator[StepResult]]


class Transfer(ABC):
    """Copies the keys of one API to and from files.

    Its methods raise CommandError and ClientError.
    """

    def __init__(self, session: Session) -> None:
        self._session = session

    @abstractmethod
    def dump(
        self,
        key: str,
        file_format: FileFormat,
        source: Source,
        hidden: Sequence[str],
        write: Writer,
    ) -> Dump:
        """Passes a file with `key` and everything below it to `write`, in parts.

        An empty key stands for all keys. `load` rejects what a failed dump has written.
        """

    @abstractmethod
    def plan_load(self, file: DumpFile, to: str | None, mode: Mode) -> Load:
        """Compares a file with the cluster, and writes nothing. Also raises DocumentError."""
