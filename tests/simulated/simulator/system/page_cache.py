"""What a power cut leaves of one directory: contents and names as of their last fsync.

SQLite syncs in C, so `disk.Connection` reports its writes. What a process finds at its start counts
as synced.
"""

import os
import stat
from pathlib import Path

SECTOR_BYTES = 512


class PageCache:
    def __init__(self, root):
        self._root = root
        self._descriptors = {}
        """By inode. They keep a file readable whose deletion is not durable yet."""
        self._listings = {}
        self._synced = {}
        """By inode. None stands for the current content."""
        for directory, _, _ in os.walk(root):
            self.sync_directory(directory)
        for inode in self._descriptors:
            self._sync_inode(inode)

    def sync(self, descriptor):
        status = os.fstat(descriptor)
        for directory, _, _ in os.walk(self._root):
            if os.path.samestat(os.stat(directory), status):
                self.sync_directory(directory)
            elif stat.S_ISREG(status.st_mode) and status.st_ino in self._list(directory).values():
                self._sync_inode(status.st_ino)

    def sync_directory(self, directory):
        self._listings[str(directory)] = self._list(directory)

    def _sync_inode(self, inode):
        if self._synced.get(inode, b"") is not None:
            self._synced[inode] = self._read(inode)

    def before_unsynced_write(self, database):
        for inode in self._inodes_of(database):
            if self._synced.get(inode, b"") is None:
                self._synced[inode] = self._read(inode)

    def keep_synced(self, database):
        """SQLite also syncs the directory when it first syncs a WAL."""
        self.sync_directory(database.parent)
        self._synced |= dict.fromkeys(self._inodes_of(database))

    def _inodes_of(self, database):
        listing = self._list(database.parent)
        return [
            listing[name] for name in (database.name, f"{database.name}-wal") if name in listing
        ]

    def _list(self, directory):
        listing = {
            each.name: each.stat().st_ino for each in os.scandir(directory) if each.is_file()
        }
        for name, inode in listing.items():
            if inode not in self._descriptors:
                self._descriptors[inode] = os.open(f"{directory}/{name}", os.O_RDONLY)
        return listing

    def _read(self, inode):
        descriptor = self._descriptors[inode]
        return os.pread(descriptor, os.fstat(descriptor).st_size, 0)

    def image_after_power_cut(self, rng):
        """The kernel may have written some of the rest: a directory, or a file's first sectors."""
        image = {}
        for directory in sorted(each for each, _, _ in os.walk(self._root)):
            listing = rng.choice((self._listings.get(directory, {}), self._list(directory)))
            for name, inode in sorted(listing.items()):
                content = self._read(inode)
                if (synced := self._synced.get(inode, b"")) is not None:
                    lost = rng.choice((len(content), rng.randrange(20_000)))
                    end = max(0, len(content) - lost) // SECTOR_BYTES * SECTOR_BYTES
                    content = content[:end] + synced[end:]
                image[Path(directory, name).relative_to(self._root)] = content
        return image

    def close(self):
        while self._descriptors:
            os.close(self._descriptors.popitem()[1])
