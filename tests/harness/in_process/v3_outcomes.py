"""These helpers read a PendingResponse to its end, as the member that serves the client does."""

from contextlib import closing

from vard_http._statemachine.mvcc.reads.pending import PendingResponse


def steps_of(pending):
    """Opens a pending response now, and returns a generator that reads it slice by slice."""
    pending.open()

    def steps():
        with closing(pending):
            yield from pending.select()
            yield from pending.read()

    return steps()


def finished(outcome):
    """Returns an outcome of the store with all its values read."""
    if isinstance(outcome, list):
        return [finished(entry) for entry in outcome]
    if not isinstance(outcome, PendingResponse):
        return outcome
    for _ in steps_of(outcome):
        pass
    return outcome.message
