"""Models one v2 key as a register, for the linearizability checker."""

from __future__ import annotations

from typing import Literal

import msgspec

from vard_http.statemachine.v2 import (
    Command,
    CompareAndDelete,
    CompareAndSwap,
    Create,
    Delete,
    Event,
    Set,
    StoreError,
)

Kind = Literal["set", "create", "swap", "compare and delete", "delete", "read"]
KINDS: tuple[Kind, ...] = ("set", "create", "swap", "compare and delete", "delete", "read")

Output = tuple[str, bytes | None]
"""An Output names the outcome, and holds the value that was read or was there before the write."""

_ERROR_NAMES = {100: "missing", 101: "differs", 105: "exists"}


class Input(msgspec.Struct, frozen=True):
    """One operation. A conditional operation compares the value with `expected`."""

    kind: Kind
    value: bytes = b""
    expected: bytes = b""

    def command(self, path: bytes, now: int) -> Command:
        """Returns the command for this write. A read has none."""
        match self.kind:
            case "set":
                return Set(now, path, self.value)
            case "create":
                return Create(now, path, self.value)
            case "swap":
                return CompareAndSwap(now, path, self.value, prev_value=self.expected)
            case "compare and delete":
                return CompareAndDelete(now, path, prev_value=self.expected)
            case "delete":
                return Delete(now, path)
            case _:
                raise ValueError(self.kind)


def output_of(outcome: Event | StoreError) -> Output:
    """Converts the outcome of a write to an Output."""
    if isinstance(outcome, StoreError):
        return _ERROR_NAMES[outcome.code], None
    return "done", None if outcome.prev is None else outcome.prev.value


def step(state: bytes | None, input: Input, output: Output | None) -> tuple[bool, bytes | None]:
    """Returns whether `output` is possible, and the next state: the value, or None if absent."""
    expected, after = _outcome(state, input)
    return output in (None, expected), after


def _outcome(state: bytes | None, input: Input) -> tuple[Output, bytes | None]:
    match input.kind:
        case "set":
            return ("done", state), input.value
        case "create" if state is None:
            return ("done", None), input.value
        case "create":
            return ("exists", None), state
        case "read":
            return (("missing", None) if state is None else ("done", state)), state
    if state is None:
        return ("missing", None), None
    if input.kind != "delete" and state != input.expected:
        return ("differs", None), state
    return ("done", state), input.value if input.kind == "swap" else None
