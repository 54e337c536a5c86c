"""Builds the server's state from a snapshot while that arrives; see `protocol.Restoration`."""

from collections.abc import Callable, Sequence

from vard_http._statemachine import appliers
from vard_http._statemachine.appliers import Applier
from vard_http._statemachine.key_history import V3
from vard_http._statemachine.mvcc.builder import StoreBuilder
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.mvcc.snapshot import (
    begin_section,
    continue_section,
    snapshot_applied_index,
)
from vard_http._statemachine.protocol import Restoration, Staging
from vard_http._statemachine.v2.snapshot import DecodedStoreSnapshot, StoreSnapshotDecoder
from vard_http._statemachine.v2.tree import Directory
from vard_http._statemachine.v2_history import (
    KeyHistoryApplier,
    decode_changes,
    has_changes_after,
)


class ServerRestoration:
    """Routes each chunk to the restoration of its component."""

    def __init__(
        self,
        components: Sequence[Applier],
        staging: Staging,
        adopt_v2: Callable[[DecodedStoreSnapshot], None],
        v2_index: int = 0,
        v2_root: Directory | None = None,
    ) -> None:
        """Begins a restoration of a member whose v2 store is at `v2_index`, with `v2_root`."""
        self._v2_index = v2_index
        self._v2 = StoreSnapshotDecoder(v2_root)
        self._v2_content: DecodedStoreSnapshot | None = None
        self._adopt_v2 = adopt_v2
        self._histories = [each for each in components if isinstance(each, KeyHistoryApplier)]
        self._sections = {
            next(iter(applier.kinds)): _section_of(applier, staging, v2_index)
            for applier in components
        }

    def add(self, chunk: bytes) -> None:
        kind = appliers.chunk_kind(chunk)
        if not kind:
            self._v2.add(chunk)
        elif kind in self._sections:
            self._sections[kind].add(appliers.decode_chunk(chunk))
        else:
            raise appliers.unknown_kind_error(kind)

    def finish(self) -> None:
        content = self._v2_content = self._v2.finish()
        skips_changes = has_changes_after(self._v2_index, content.index, content.history)
        for section in self._sections.values():
            if skips_changes and isinstance(section, _HistorySection):
                section.discard_unless_continued()
            section.finish()

    def adopt(self) -> None:
        assert self._v2_content is not None
        for section in self._sections.values():
            section.adopt()
        # v2 sends its missed events at once, and v3's accounts may decide who gets them.
        self._adopt_v2(self._v2_content)
        for history in self._histories:
            history.resume(self._v2_content.index)

    def abandon(self) -> None:
        for section in self._sections.values():
            section.abandon()


def _section_of(applier: Applier, staging: Staging, v2_index: int) -> Restoration:
    if isinstance(applier, V3Applier):
        return _V3Section(applier, staging)
    if isinstance(applier, KeyHistoryApplier):
        return _HistorySection(applier, staging, v2_index)
    return _SmallSection(applier)


class _SmallSection:
    """Collects the chunks of an applier that can restore all of them in one short step."""

    def __init__(self, applier: Applier) -> None:
        self._applier = applier
        self._chunks: list[bytes] = []

    def add(self, chunk: bytes) -> None:
        self._chunks.append(chunk)

    def finish(self) -> None:
        pass

    def adopt(self) -> None:
        self._applier.restore(self._chunks)

    def abandon(self) -> None:
        self._chunks.clear()


class _HistorySection(_SmallSection):
    """Passes the changes to the staging, so the applier's `restore` gets none."""

    def __init__(self, applier: KeyHistoryApplier, staging: Staging, v2_index: int) -> None:
        super().__init__(applier)
        self._v2_index = v2_index
        self._is_older_than = applier.is_older_than
        self._staging = staging
        self._is_needed: bool | None = None
        self._has_changes = False

    def add(self, chunk: bytes) -> None:
        if self._is_needed is None:
            latest = decode_changes(chunk)
            self._has_changes = bool(latest)
            # After a crash, the member may have only a part of a write that it has yet to replay.
            is_ahead = any(each.api != V3 and each.revision > self._v2_index for each in latest)
            self._is_needed = is_ahead or self._is_older_than(latest)
        elif self._is_needed:
            self._staging.add_history(decode_changes(chunk))

    def discard_unless_continued(self) -> None:
        """Empties the member's history if the snapshot has none, because a gap would not show."""
        if not self._has_changes:
            self._staging.add_history(())


class _V3Section:
    """Builds a second store, unless the running one is as recent as the section."""

    def __init__(self, applier: V3Applier, staging: Staging) -> None:
        self._applier = applier
        self._staging = staging
        self._has_header = False
        self._builder: StoreBuilder | None = None

    def add(self, chunk: bytes) -> None:
        if self._builder is not None:
            continue_section(chunk, self._builder)
            if self._builder.is_indexed and not self._applier.fits_beside(self._builder.store):
                self._builder.drop_index()
                self._applier.staged = self._builder.store
        elif not self._has_header and snapshot_applied_index(chunk) > self._applier.store.applied:
            self._builder = begin_section(chunk, self._staging.replace_rows())
            self._applier.staged = self._builder.store
        self._has_header = True

    def finish(self) -> None:
        if self._builder is not None:
            self._builder.finish()

    def adopt(self) -> None:
        if self._builder is None:
            return
        self._applier.adopt()
        if not self._builder.is_indexed:
            self._applier.free_replaced()
            self._builder.load_index()

    def abandon(self) -> None:
        if self._builder is not None:
            self._applier.abandon_staged()
