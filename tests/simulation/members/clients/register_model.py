"""Models one v2 key as a register, for the linearizability checker."""

from __future__ import annotations

from typing import Literal

import msgspec

Kind = Literal["set", "create", "swap", "compare and delete", "delete", "read"]
KINDS: tuple[Kind, ...] = ("set", "create", "swap", "compare and delete", "delete", "read")

Output = tuple[str, str | None]
"""An Output names the outcome, and holds the value that was read or was there before the write."""

_ERROR_NAMES = {100: "missing", 101: "differs", 105: "exists"}


class Input(msgspec.Struct, frozen=True):
    """One operation. A conditional operation compares the value with `expected`."""

    kind: Kind
    value: str = ""
    expected: str = ""

    def request(self) -> tuple[str, str, str | None]:
        """Returns the method, the query and the form."""
        form = f"value={self.value}"
        condition = f"prevValue={self.expected}"
        return {
            "set": ("PUT", "", form),
            "create": ("PUT", "prevExist=false", form),
            "swap": ("PUT", condition, form),
            "compare and delete": ("DELETE", condition, None),
            "delete": ("DELETE", "", None),
            "read": ("GET", "quorum=true", None),
        }[self.kind]


def output_of(response: dict) -> Output:
    if "errorCode" in response:
        return _ERROR_NAMES[response["errorCode"]], None
    node = response.get("node" if response["action"] == "get" else "prevNode", {})
    return "done", node.get("value")


def step(state: str | None, input: Input, output: Output | None) -> tuple[bool, str | None]:
    """Returns whether `output` is possible, and the next state: the value, or None if absent."""
    expected, after = _outcome(state, input)
    return output in (None, expected), after


def _outcome(state: str | None, input: Input) -> tuple[Output, str | None]:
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
