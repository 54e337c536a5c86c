"""What a member's storage has reported as durable, in the form that the checker reads."""


class DurableLog:
    """Outlives its disk, because the checker judges past commits by it."""

    def __init__(self, recovered, volume):
        self.volume = volume
        self.hard_state = recovered.hard_state
        self.received_chunks = 0
        self._snapshot_index = recovered.snapshot.index
        self._terms = {entry.index: entry.term for entry in recovered.entries}

    @property
    def last_index(self):
        return max(self._snapshot_index, next(reversed(self._terms), 0))

    def holds(self, index, term):
        return index <= self._snapshot_index or self._terms.get(index) == term

    def append(self, entries, hard_state):
        while entries and next(reversed(self._terms), 0) >= entries[0].index:
            self._terms.popitem()
        self._terms |= {entry.index: entry.term for entry in entries}
        self.hard_state = hard_state or self.hard_state

    def receive(self, chunk, hard_state):
        self.received_chunks = 0 if chunk.last else chunk.number + 1
        if chunk.last:
            if not self.holds(chunk.meta.index, chunk.meta.term):
                self._terms.clear()
            self._snapshot_index = chunk.meta.index
            self.hard_state = hard_state or self.hard_state
