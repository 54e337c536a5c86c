"""Copying the keys of one server into another over HTTP, both of them at work."""

import posixpath
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from http import HTTPStatus
from typing import Final

from vard_http.client import ApiError, Client, ClientError, errors
from vard_http.transfer import TransferError, tree
from vard_http.transfer.plan import WORKERS, Copied, Plan, Tried, carry_out, make_plan
from vard_http.transfer.tree import Tree, parents, readable, some, text_of, tree_of

PASSES: Final = 10

_OVERTAKEN: Final = (
    *(errors.CompareFailed, errors.DirectoryNotEmpty, errors.KeyNotFound),
    *(errors.NodeExists, errors.NotDirectory, errors.NotFile),
)
"""Refusals that say that somebody else was there first; the next comparison shows what is so."""

_PATH_COST: Final = 20
"""Nodes in a listing that cost about as much as one that is asked for alone."""

Progress = Callable[[int, int], None]
"""Told how many of how many steps are done."""

Ahead = Callable[[Plan], Iterator[Tried]]
"""Makes those steps of a plan for which it has a faster way."""


class V2Missing(TransferError):
    def __init__(self, text: str, url: str) -> None:
        super().__init__(text)
        self.url = url


class Copying:
    """Makes `target` contain what `source` has, with TTLs.

    No key that is different in the target is changed unless `overwrite`, or unless nobody has
    changed it there since it was equal, and then only if nobody does so meanwhile. `hidden` are the
    paths of hidden nodes, which servers do not list.
    """

    def __init__(
        self,
        source: Client,
        target: Client,
        hidden: Sequence[bytes],
        progress: Progress,
        *,
        overwrite: bool = False,
        ahead: Ahead | None = None,
    ) -> None:
        self._source = source
        self._target = target
        self._hidden = hidden
        self._progress = progress
        self.overwrite = overwrite
        self.ahead = ahead
        self.written = 0
        self._copied: Copied = {}
        self._ending: dict[bytes, float] = {}
        """When to look again at what has a TTL, by time.monotonic()."""

    def copy(self, *, follows: bool = False) -> Iterator[str]:
        """Copy until a comparison of both sides finds no difference; tells what came of it.

        What is there already is passed over, so an import that broke off goes on where it was. Who
        `follows` takes what is different then for changes of clients that have moved.

        Raises TransferError: for keys in the way, or if the source changes faster than it is
        copied; V2Missing; ClusterUnavailable.
        """
        source, target = self._source.endpoints[0], self._target.endpoints[0]
        for _ in range(PASSES):
            wanted, found, index = self._read_all()
            if not follows:
                self._copied = {path: at for path, at in self._copied.items() if path in found}
            plan = self._write(wanted, found)[0]
            if not any(plan.phases):
                break
        else:
            raise TransferError(
                f"{source} changes faster than it can be copied: {sum(map(len, plan.phases))}"
                " differences are left; stop its writers, then run this again"
            )
        if plan.conflicts and not follows:
            paths = [each.path for each in plan.conflicts]
            raise TransferError(
                f"{len(paths)} nodes are different in {target}, and were left alone: {some(paths)};"
                " all others are there. --overwrite gives keys the source's values; a directory in"
                " place of a key, or a key in place of a directory, has to be removed first"
            )
        yield (
            f"{target} has all {len(wanted)} nodes that {source} lists at index {index};"
            f" {self.written} were written"
        )
        if plan.extra:
            yield f"{plan.extra} more nodes are only in {target}"
        if plan.conflicts:
            yield f"{len(plan.conflicts)} of them were changed or removed there, and are left alone"
        if strange := tree.doubtful(wanted):
            yield (
                f"{len(strange)} nodes have U+FFFD in name or value: etcd shows it for what is not"
                " UTF-8; to have them as they are, import the data directory"
            )
        yield (
            "v2's users, roles and hidden nodes not named by --hidden cannot be read, and are not"
            " there"
        )

    def bring(self, paths: Collection[bytes]) -> set[bytes]:
        """Copy what is at `paths` and below; returns those where somebody else was faster.

        Raises TransferError, ClusterUnavailable; then nothing is known of any of them.
        """
        if b"/" in paths or len(paths) * _PATH_COST > len(self._copied):
            wanted, found, _ = self._read_all()
        else:
            with ThreadPoolExecutor(WORKERS) as pool:
                wanted = _merged(pool.map(lambda path: _at(self._source, path, quorum=True), paths))
                # An old answer does no harm here: nothing is written that rests on it.
                found = _merged(pool.map(lambda path: _at(self._target, path), paths))
        return self._write(wanted, found)[1]

    def due(self) -> set[bytes]:
        """What has a TTL of which half has passed: no watcher is told when it is refreshed."""
        now = time.monotonic()
        paths = {path for path, when in self._ending.items() if when <= now}
        for path in paths:
            del self._ending[path]
        return paths

    def _read_all(self) -> tuple[Tree, Tree, int]:
        """Both trees, and the source's index."""
        wanted, index = _list(self._source, self._hidden)
        missing = [readable(path) for path in self._hidden if path not in wanted]
        if missing and not self._copied:
            raise TransferError(f"{self._source.endpoints[0]} has no {', '.join(missing)}")
        found = _list(self._target, self._hidden)[0] if wanted or self._copied else {}
        return wanted, found, index

    def _write(self, wanted: Tree, found: Tree) -> tuple[Plan, set[bytes]]:
        """Write what is different; returns also where somebody else was faster."""
        plan = make_plan(wanted, found, "overwrite" if self.overwrite else "create", self._copied)
        for path in plan.unchanged:
            self._copied[path] = wanted[path].modified, found[path].modified
        now = time.monotonic()
        self._ending.update(
            (path, now + entry.ttl / 2) for path, entry in wanted.items() if entry.ttl is not None
        )
        steps = sum(map(len, plan.phases))
        overtaken = set()
        failed: tuple[bytes, ClientError] | None = None
        for done, tried in enumerate(self._carry_out(plan), 1):
            if done % 100 == 0:
                self._progress(done, steps)
            path, entry = tried.step.path, tried.step.entry
            if tried.error is None:
                self.written += 1
                if tried.step.action == "remove":
                    self._copied.pop(path, None)
                    continue
                self._copied[path] = entry.modified, tried.modified
                for above in parents(path):
                    self._copied.setdefault(above, (0, 0))
            elif isinstance(tried.error, _OVERTAKEN):
                overtaken.add(path)
            else:
                failed = path, tried.error
                if isinstance(tried.error, errors.OutcomeUnknown) and entry.value is not None:
                    before = (found[path].modified,) if path in found else ()
                    self._copied[path] = entry.modified, entry.value, *before
        if failed is not None:
            path, error = failed
            raise TransferError(
                f"{self._target.endpoints[0]}: {readable(path)}: {error}; once the cause is gone,"
                " run the same command again: it goes on where it stopped"
            ) from error
        return plan, overtaken

    def _carry_out(self, plan: Plan) -> Iterator[Tried]:
        made, has_failed = set(), False
        for tried in self.ahead(plan) if self.ahead else ():
            made.add(tried.step.path)
            has_failed = tried.error is not None
            yield tried
        if not has_failed:
            left = [[step for step in phase if step.path not in made] for phase in plan.phases]
            yield from carry_out(self._target, left)


def _list(client: Client, hidden: Sequence[bytes]) -> tuple[Tree, int]:
    try:
        return tree.read_listing(client, b"/", hidden)
    except (ApiError, errors.EtcdError) as error:
        reason = f"{client.endpoints[0]} refuses to list its keys: {error}"
        if isinstance(error, ApiError) and error.status == HTTPStatus.NOT_FOUND:
            advice = "etcd 3.4 and 3.5 serve the v2 API only with --enable-v2, 3.6 never"
            raise V2Missing(f"{reason}; {advice}", client.endpoints[0]) from error
        raise TransferError(reason) from error


def _at(client: Client, path: bytes, *, quorum: bool = False) -> Tree:
    """What is at `path` and below it, or the key that stands where that needs a directory."""
    try:
        return tree_of(client.get(text_of(path), recursive=True, quorum=quorum).node)
    except errors.KeyNotFound:
        return {}
    except errors.NotDirectory:
        return _at(client, posixpath.dirname(path), quorum=quorum)


def _merged(trees: Iterator[Tree]) -> Tree:
    return {path: entry for each in trees for path, entry in each.items()}
