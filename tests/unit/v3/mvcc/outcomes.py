"""Reading a pending response to its end, as the member that has the client does."""

from contextlib import closing

from vard_http.v3.mvcc.pending import PendingResponse


def steps_of(pending):
    """Open a pending response at once, and return the pauses of reading it."""
    pending.open()

    def steps():
        with closing(pending):
            yield from pending.select()
            yield from pending.read()

    return steps()


def finished(outcome):
    """Return an outcome of the store with all its values read."""
    if isinstance(outcome, list):
        return [finished(one) for one in outcome]
    if not isinstance(outcome, PendingResponse):
        return outcome
    for _ in steps_of(outcome):
        pass
    return outcome.message
