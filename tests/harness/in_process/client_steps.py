"""Drives the client's operations without I/O, by supplying the outcome of each step."""

import asyncio
import json
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from urllib.parse import parse_qsl

from vard_http.client.model import Response
from vard_http.client.transport.exchange import (
    Attempt,
    Await,
    Failure,
    Listen,
    Open,
    Operation,
    Outcome,
    Pause,
    Step,
)

REFUSED = Failure("connection refused", sent=False)
RESET = Failure("connection reset", sent=True)


def make_response(status: int, body: object = None, index: int = 0, **headers: str) -> Response:
    """Returns a response with `body` as its JSON, or with an empty body for None."""
    raw = b"" if body is None else json.dumps(body).encode()
    fields = {"x-etcd-index": str(index), "content-length": str(len(raw))}
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    return Response(status, {**fields, **named}, raw)


def event(index: int, key: str = "/k", action: str = "set", **more: Any) -> Response:
    """Returns the response of a long poll that reports an event at `index`."""
    node = {"key": key, "value": "v", "modifiedIndex": index, "createdIndex": index, **more}
    return make_response(200, {"action": action, "node": node}, index - 1)


def error(code: int, status: int = 400, cause: str = "", index: int = 0) -> Response:
    return make_response(
        status, {"errorCode": code, "message": "m", "cause": cause, "index": index}, index
    )


def open_long_poll(index: int, **headers: str) -> Open:
    """Returns the outcome of a long poll that was registered at `index` and is still waiting."""
    return Open(make_response(200, None, index, **headers))


def play[T](operation: Operation[T], *outcomes: Outcome) -> tuple[T, list[Step]]:
    """Feeds `outcomes` to an operation. Returns its result and its steps other than pauses."""
    steps: list[Step] = []
    waiting = list(outcomes)

    def respond(step: Step) -> Outcome:
        steps.append(step)
        assert waiting, f"a step too many: {step}"
        return waiting.pop(0)

    result = drive(operation, respond)
    assert not waiting, f"unused outcomes: {waiting}"
    return result, steps


def drive[T](
    operation: Operation[T],
    respond: Callable[[Attempt | Listen], Outcome],
    pause: Callable[[float], None] = lambda seconds: None,
    step: Step | None = None,
) -> T:
    """Runs an operation, taking each step's outcome from `respond`, and returns its result.

    `step` resumes an operation that has started. Concurrent operations run one after the other.
    """

    async def run(inner, adjust=None):
        def respond_adjusted(step):
            return respond(adjust(step) if adjust and isinstance(step, Attempt) else step)

        return drive(inner, respond_adjusted, pause)

    try:
        step = step or next(operation)
        while True:
            if isinstance(step, Pause):
                pause(step.seconds)
                step = operation.send(None)
            elif isinstance(step, Await):
                with ThreadPoolExecutor() as thread:  # This thread may run a loop already.
                    done = thread.submit(asyncio.run, step.function(run))
                error = done.exception()
                step = operation.throw(error) if error else operation.send(done.result())
            else:
                step = operation.send(respond(step))
    except StopIteration as end:
        result: T = end.value
        return result


def attempted_endpoints(steps: list[Step]) -> list[str]:
    """Returns the endpoint of each attempt, in order."""
    return [step.endpoint for step in steps if isinstance(step, Attempt)]


def targets(steps: list[Step]) -> list[str]:
    """Returns the path and query of each attempt."""
    return [step.request.target for step in steps if isinstance(step, Attempt)]


def form(request_body: bytes | None) -> Mapping[str, str]:
    """Parses a form-encoded body."""
    return dict(parse_qsl((request_body or b"").decode(), keep_blank_values=True))
