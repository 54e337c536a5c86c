"""This module hides the growing key index from Python's cyclic garbage collector.

A full collection takes 100 ms to traverse a million keys, and finds no garbage among them.
`gc.freeze` moves all existing objects to a generation that is never traversed.
"""

import gc
from typing import Final

from vard_http.v3.mvcc.apply import V3Applier

NEW_CHUNKS_PER_FREEZE: Final = 32
"""The heap is frozen again each time the index has grown by this many chunks of keys."""


class IndexFreezer:
    """Calls `gc.freeze` as the index grows."""

    def __init__(self, applier: V3Applier) -> None:
        self._applier = applier
        self._frozen_chunks = applier.store.revisions.chunks

    def freeze_if_grown(self) -> None:
        """Freezes the heap if the index has grown enough since the last time."""
        chunks = self._applier.store.revisions.chunks
        if chunks >= self._frozen_chunks + NEW_CHUNKS_PER_FREEZE:
            self._frozen_chunks = chunks
            gc.collect()  # Garbage that is frozen would never be freed.
            gc.freeze()
