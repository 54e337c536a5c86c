"""Damages the data of a stopped member."""

from contextlib import closing
from pathlib import Path

from vard_http._storage import open_storage


def lose_deletions(data_dir: Path) -> None:
    """Drops a stopped member's tombstones but keeps the older rows, as a bug in version 0.5 did."""
    with closing(open_storage(data_dir, None)) as storage:
        rows = storage.revisions
        deletions = {row.number: row.size for row in rows.read(0) if row.deleted}
        assert deletions
        rows.drop(deletions)
        while storage.has_cleanup:
            storage.clean_up()
