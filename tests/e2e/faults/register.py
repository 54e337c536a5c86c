"""Models a v2 key as a sequential register, for the linearizability checker.

Unlike the model in the simulation's register_model.py, it also checks modifiedIndex.
"""

from typing import Literal

from msgspec import Struct

Kind = Literal["read", "put", "create", "cas_value", "cas_index", "delete", "cad_value"]

State = tuple[str, int] | None
"""The state is the key's value and modifiedIndex. The index is 0 if no response revealed it."""


class Request(Struct, frozen=True):
    """Describes a request.

    For conditional kinds, `expected` is the value that the client saw and `expected_index` its
    index. Values are unique, so each determines the other.
    """

    kind: Kind
    value: str = ""
    expected: str = ""
    expected_index: int = 0


class Result(Struct, frozen=True):
    """Describes a response.

    `code` is 0 or an errorCode, and `index` is the new modifiedIndex. `before` is the previous
    state: prevNode, or the node of a read. `actual` is what a failed comparison found.
    """

    code: int = 0
    index: int = 0
    before: State = None
    actual: str = ""


def step(state: State, request: Request, result: Result | None) -> tuple[bool, State]:
    """Returns whether the result is possible, and the next state (v2 contract 5.2 to 5.4)."""
    if result is None:
        return True, _step_unknown(state, request)
    if result.code:
        return _step_rejected(state, request, result)
    known = _is_consistent(state, result.before)
    if known is False:
        return False, state
    match request.kind:
        case "read":
            return result.before is not None, result.before
        case "create":
            possible = state is None
        case "put":
            possible = True
        case "delete":
            possible = state is not None
        case _:
            possible = _matches(result.before, request)
    rising = result.before is None or result.index > result.before[1]
    after = None if request.kind in ("delete", "cad_value") else (request.value, result.index)
    return possible and rising, after


def _is_consistent(state: State, seen: State) -> bool:
    """Returns whether the observed state `seen` is compatible with `state`."""
    if state is None or seen is None:
        return state is seen
    return state[0] == seen[0] and state[1] in (0, seen[1])


def _matches(state: State, request: Request) -> bool:
    if state is None:
        return False
    if request.kind == "cas_index" and state[1]:
        return state[1] == request.expected_index
    return state[0] == request.expected


def _step_unknown(state: State, request: Request) -> State:
    """Returns the state after a request without a response, assuming that it took effect."""
    match request.kind:
        case "read":
            return state
        case "put":
            return (request.value, 0)
        case "create":
            return (request.value, 0) if state is None else state
        case "delete":
            return None
        case "cad_value":
            return None if _matches(state, request) else state
    return (request.value, 0) if _matches(state, request) else state


def _step_rejected(state: State, request: Request, result: Result) -> tuple[bool, State]:
    match result.code:
        case 100:  # key not found
            return state is None and request.kind not in ("put", "create"), state
        case 105:  # key already exists
            return state is not None and request.kind == "create", state
        case 101:  # compare failed
            if state is None or _matches(state, request):
                return False, state
            if request.kind != "cas_index":
                return result.actual == state[0], state
            return state[1] in (0, int(result.actual)), (state[0], int(result.actual))
    return False, state
