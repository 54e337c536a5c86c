"""Copies the v2 keys of one running server into another over HTTP.

It reads both trees (versions.py), asks the ledger what to write (ledger.py), writes that
(execution.py), and repeats until nothing is left. follow.py uses the same copier to keep up with
later changes.
"""

from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import KW_ONLY, dataclass
from http import HTTPStatus
from typing import Final

from vard_http._api.v2_gateway.layout import in_order_number
from vard_http._backup.errors import TransferError
from vard_http._migration.execution import (
    CONCURRENT_REQUESTS,
    Send,
    StepResult,
    execute_phases,
    execute_step,
)
from vard_http._migration.ledger import MIN_COPY_TTL_SECONDS, Ledger, Problem
from vard_http._migration.plan import Plan, Step
from vard_http._migration.queues import (
    MAX_FILLER_WRITES,
    raise_next_name,
    serialize_queues,
    unordered_queues,
)
from vard_http._migration.versions import (
    Subtree,
    Version,
    Versions,
    is_alike,
    is_unchanged,
    read_subtree,
)
from vard_http._util import clocks, threads
from vard_http._util.formatting import (
    pluralize,
    pluralize_all,
    printable_path,
    summarize_paths,
)
from vard_http.client import ApiError, Client, errors, keys
from vard_http.client._tree import (
    TreeEntry,
    is_within,
    parents,
    possibly_mangled_paths,
    text_of,
)

MAX_PASSES: Final = 10

_CONCURRENT_WRITE_ERRORS: Final = (
    errors.CompareFailed,
    errors.DirectoryNotEmpty,
    errors.KeyNotFound,
    errors.NodeExists,
    errors.NotDirectory,
    errors.NotFile,
)
"""These errors mean that another client wrote first. The next comparison resolves them."""

_LISTED_NODES_PER_REQUEST: Final = 20
"""Reading one node by itself costs about as much as this many nodes in a full listing."""

_HIDDEN_NAME: Final = b"/_"
"""Listings omit a node whose name begins with an underscore, and all below it."""

_STEPS_PER_PROGRESS_CALL: Final = 100

_PATHS_PER_LINE: Final = 10

Progress = Callable[[int, int], None]
"""A Progress callback receives the number of finished steps and the total."""

BulkWriter = Callable[[Plan], Iterator[StepResult]]
"""A BulkWriter executes those steps of a plan that it can do faster than one request each."""


class V2Missing(TransferError):
    """The server at `url` does not serve the v2 API."""

    def __init__(self, text: str, url: str) -> None:
        super().__init__(text)
        self.url = url


class V2Incomplete(TransferError):
    """All v2 nodes were copied, except for those that the message names."""


@dataclass(eq=False)
class V2Copier:
    """Writes the keys of `source`, with their TTLs, to `target`, by the rule in ledger.py.

    Every change of a key is a compare-and-swap, so concurrent writes are never lost. `hidden` names
    hidden nodes to copy, because servers do not list them.
    """

    source: Client
    target: Client
    hidden: Sequence[bytes]
    progress: Progress
    _: KW_ONLY
    overwrite: bool = False
    bulk_writer: BulkWriter | None = None
    find_hidden: Callable[[], Collection[bytes]] = tuple
    """Returns the source's hidden nodes, as far as they can be found. May raise V2Incomplete."""
    accepts_altered_bytes: bool = False
    has_one_history: Callable[[], bool] = lambda: True
    """Returns False once a side may have been restored from a backup."""
    on_surplus: Callable[[], None] = lambda: None
    """Is called if a report names nodes that only the target has."""

    def __post_init__(self) -> None:
        self.written = 0
        self._named = self.hidden
        self._ledger = Ledger()
        self._has_read = False
        self._source_index = 0
        self._reached: dict[Client, int] = {self.source: 0, self.target: 0}
        """The highest index that each side has shown."""
        self._highest_name = 0
        """The highest in-order name that the target was asked to exceed."""
        self._names_exceed = 0
        """The target's next in-order name is known to be above this number."""

    @property
    def problems(self) -> dict[bytes, Problem]:
        """Returns the nodes that may not have their last value in the target."""
        return self._ledger.problems

    def survey_source(self) -> tuple[bool, int]:
        """Returns whether the source has any node, and its index. Raises TransferError."""
        top = _list(self.source, b"/", recursive=False)
        self._add_hidden()
        return bool(top.nodes or self.hidden), top.etcd_index

    def target_index(self) -> int:
        """Returns the target's index. Raises TransferError."""
        return _list(self.target, b"/", recursive=False).etcd_index

    def start_following(self) -> None:
        """Prepares for a target whose clients need every key at all times."""
        self._ledger.is_following = True
        self._ledger.min_ttl = MIN_COPY_TTL_SECONDS

    def mark_synced(self, index: int) -> None:
        """Notes that clients whose last write to the source is at most `index` may now move."""
        self._ledger.synced_index = max(index, 1)
        # A difference may now be their write, and their watchers expect an event for each key.
        self.overwrite = False
        self.bulk_writer = None

    def copy(self, *, following: bool = False) -> Iterator[str]:
        """Copies until a comparison finds at most TTLs to write, then yields the lines of a report.

        Keys that are already equal are skipped, so an interrupted import can be resumed. With
        `following`, a node that was written only in the target is no error.

        Raises V2Missing, V2Incomplete, ClusterUnavailable, and TransferError if the source changes
        faster than it can be copied.
        """
        unlisted = ""
        if self._has_read:
            try:
                self._add_hidden()
            except V2Incomplete as error:  # The known nodes must still get their last values.
                unlisted = str(error)
        self._ledger.is_following = following
        for _ in range(MAX_PASSES):
            tops, source, target = self._read({b"/"})
            plan, contended = self._write(tops, source, target)
            left = contended | {step.path for step in plan.steps if not _is_renewal(step)}
            if not left:
                break
        else:
            raise TransferError(
                f"{self.source.endpoints[0]} changes faster than it can be copied:"
                f" {pluralize(len(left), 'difference is', 'differences are')} left; stop its"
                " writers, then run this again"
            )
        index = self._source_index
        self._ledger.min_ttl = 0
        if extended := self._ledger.extended_paths():
            self.copy_paths(extended)

        # Without clients, the target's own in-order keys are not part of the same queue's history.
        queued = target if following else {path: target[path] for path in source.keys() & target}
        unordered = unordered_queues(queued, self._names_exceed, self._ledger.was_in_source)
        taken = [path for path in source if self._ledger.is_taken(path)]
        different = [path for path in taken if not is_alike(source[path], target.get(path))]
        if following:
            self._require_no_problems(unordered)
        else:
            self._require_equality({*different, *self.problems.keys() & taken}, unordered)
        yield from self._report(source, target, index, different)
        self._require_exact_bytes(source)
        if unlisted:
            raise V2Incomplete(f"all known nodes were copied, but by now {unlisted}")

    def copy_paths(self, paths: Collection[bytes]) -> set[bytes]:
        """Copies the subtrees at `paths`. Returns the paths where another client wrote first.

        Raises TransferError and ClusterUnavailable, after which all of `paths` must be retried.
        """
        return self._write(*self._read(paths))[1]

    def paths_due_for_ttl_check(self) -> set[bytes]:
        """Returns the paths whose TTL is half over. They are polled, as refreshes have no event."""
        return self._ledger.take_due(clocks.monotonic())

    def _add_hidden(self) -> None:
        self.hidden = sorted({*self.hidden, *self.find_hidden()})

    def _require_no_problems(self, unordered: set[bytes]) -> None:
        problems = self.problems
        problems.update(dict.fromkeys(unordered, Problem.UNORDERED))
        if not problems:
            return
        sentences = [f"{title}: {summarize_paths(paths)}" for title, paths in _by_kind(problems)]
        sentences += _advice(problems)
        raise V2Incomplete(
            f"check {pluralize(len(problems), 'node', 'nodes')} in {self.target.endpoints[0]};"
            f" all others were copied. {'. '.join(sentences)}"
        )

    def _require_equality(self, different: set[bytes], unordered: set[bytes]) -> None:
        target = self.target.endpoints[0]
        reasons = []
        if different:
            reasons.append(
                f"{pluralize(len(different), 'node is', 'nodes are')} different in {target}, and"
                f" left unchanged: {summarize_paths(sorted(different))}; all others were copied."
                " --overwrite gives keys the source's values; a directory in place of a key, or a"
                " key in place of a directory, has to be removed first"
            )
        if unordered:
            reasons.append(
                f"new in-order keys in {target} would sort before those that were copied to"
                f" {summarize_paths(sorted(unordered))}: its index is more than"
                f" {MAX_FILLER_WRITES} behind, or the user may not write below /. Let the"
                " consumers empty these queues before the producers start"
            )
        if reasons:
            raise V2Incomplete(". ".join(reasons))

    def _report(
        self, source: Versions, target: Versions, index: int, different: Sequence[bytes]
    ) -> Iterator[str]:
        url = self.target.endpoints[0]
        yield (
            f"{url} has {pluralize_all(len(source), 'node', 'nodes')} that"
            f" {self.source.endpoints[0]} lists at index {index};"
            f" {pluralize(self.written, 'was', 'were')} written"
        )
        if extra := sorted(filter(self._ledger.is_taken, target.keys() - source.keys())):
            self.on_surplus()
            count = pluralize(len(extra), "more node is", "more nodes are")
            yield f"{count} only in {url}: {summarize_paths(extra)}"
        if different:
            yield (
                f"{pluralize(len(different), 'of them was', 'of them were')} changed or removed"
                f" there, and left unchanged: {summarize_paths(sorted(different))}"
            )
        yield "v2's users and roles are not copied"

    def _require_exact_bytes(self, source: Versions) -> None:
        entries = {path: TreeEntry(version.value) for path, version in source.items()}
        if (mangled := possibly_mangled_paths(entries)) and not self.accepts_altered_bytes:
            raise V2Incomplete(
                f"{pluralize(len(mangled), 'node has', 'nodes have')} U+FFFD in name or value,"
                " which v2 returns for bytes that are not UTF-8:"
                f" {summarize_paths(sorted(mangled))}."
                " All nodes were copied as listed. To keep those bytes, import the data directory"
                " or use a dump of vard_http; otherwise give --leave-out bytes"
            )

    def _read(self, paths: Collection[bytes]) -> tuple[list[bytes], Versions, Versions]:
        """Returns the tops of subtrees that include `paths`, and their nodes on both sides.

        The hidden nodes are always included, since their watches may lag behind that of the root.
        """
        source: Versions = {}
        target: Versions = {}
        tops = set(paths)
        # They come first, so that the later reads show it if one has expired with its directory.
        for path in self.hidden:
            for client, nodes in ((self.source, source), (self.target, target)):
                subtree = self._list(client, path)
                nodes.update(item for item in subtree.nodes.items() if is_within(item[0], path))
                tops.add(subtree.top)

        tops = {top for top in tops if _HIDDEN_NAME not in top}
        if b"/" in tops or len(tops) * _LISTED_NODES_PER_REQUEST > len(self._ledger):
            tops = {b"/"}
        with threads.ThreadPoolExecutor(CONCURRENT_REQUESTS) as pool:
            subtrees = {pair[0].top: pair for pair in pool.map(self._read_both, sorted(tops))}
        for top, (originals, copies) in subtrees.items():
            if subtrees.keys().isdisjoint(_above(top)):
                source |= originals.nodes
                target |= copies.nodes

        missing = [printable_path(path) for path in self._named if path not in source]
        # At the start a missing hidden node is probably a typo. Later it may have been deleted.
        if missing and not self._has_read:
            raise TransferError(f"{self.source.endpoints[0]} has no {', '.join(missing)}")
        self._has_read = True
        return [*subtrees, *self.hidden], source, target

    def _read_both(self, path: bytes) -> tuple[Subtree, Subtree]:
        """Reads the same subtree from the source and from the target. It includes `path`."""
        originals = self._list(self.source, path)
        if path == b"/":
            self._source_index = originals.etcd_index
            if not (originals.nodes or self._ledger or self.hidden or self._ledger.is_following):
                return originals, originals  # with nothing to copy, the target needs no v2 API
        copies = self._list(self.target, originals.top)
        self._names_exceed = max(self._names_exceed, copies.etcd_index)
        return (originals, copies) if copies.top == originals.top else self._read_both(copies.top)

    def _list(self, client: Client, path: bytes) -> Subtree:
        """Reads a subtree. Raises TransferError, also if a side has returned to an earlier state.

        The ledger would take that for the writes of clients.
        """
        reached = self._reached[client]
        subtree = _list(client, path)
        if subtree.etcd_index < reached or not self.has_one_history():
            raise TransferError(
                "a server may have been restored from a backup during this run, or was compacted"
                " just before it became unreachable, which would hide that. So copied keys may be"
                " missing. Run this again; if no client has moved yet, with --overwrite"
            )
        self._reached[client] = max(self._reached[client], subtree.etcd_index)
        return subtree

    def _write(
        self, tops: Collection[bytes], source: Versions, target: Versions
    ) -> tuple[Plan, set[bytes]]:
        """Writes the differences. Returns the plan, and the paths where another client won."""
        ledger = self._ledger
        ledger.overwrite = self.overwrite
        highest_name = max(map(in_order_number, source), default=0)
        if highest_name > max(self._highest_name, self._names_exceed):
            reached = raise_next_name(self.target, highest_name)
            self._names_exceed = max(self._names_exceed, reached)
            self._highest_name = highest_name
        plan = ledger.plan(tops, source, target, clocks.monotonic())
        # Consumers can have moved only if the target has had keys, or was reported to be in sync.
        if ledger.is_following and (target or ledger.synced_index):
            plan = serialize_queues(plan)

        total = sum(map(len, plan.phases))
        contended: set[bytes] = set()
        failure: StepResult | None = None
        for done, (result, copy) in enumerate(self._execute(plan), 1):
            if done % _STEPS_PER_PROGRESS_CALL == 0:
                self.progress(done, total)
            path = result.step.path
            if result.error is None:
                self.written += 1
                self._reached[self.target] = max(self._reached[self.target], result.modified)
                ledger.succeeded(result.step, copy, clocks.monotonic())
            elif isinstance(result.error, _CONCURRENT_WRITE_ERRORS):
                ledger.rejected(result.step)
                is_full = isinstance(result.error, errors.DirectoryNotEmpty)
                if is_full and not any(is_within(other, path) for other in contended):
                    ledger.give_up(path)  # what is in it may be hidden, so no listing would show it
                contended.add(path)
            else:
                failure = result
        if failure is not None:
            raise TransferError(
                f"{self.target.endpoints[0]}: {printable_path(failure.step.path)}: {failure.error};"
                " fix the cause and run the same command again: it resumes where it stopped"
            ) from failure.error
        return plan, contended

    def _execute(self, plan: Plan) -> Iterator[tuple[StepResult, Version | None]]:
        """Executes a plan, first by the bulk writer and then the remaining steps one by one.

        It yields each result with the node that the step has written.
        """
        done = set()
        has_failed = False
        if self.bulk_writer is not None:
            for result in self.bulk_writer(plan):
                done.add(result.step.path)
                has_failed = result.error is not None
                yield result, Version(result.step.entry.value, result.modified, result.modified)
        if has_failed:
            return
        copies: Versions = {}

        async def execute(send: Send, step: Step) -> int:
            if step.action == "remove":
                return await execute_step(send, step)
            copy = copies[step.path] = await self._put(send, step)
            return copy.modified

        remaining = [[step for step in phase if step.path not in done] for phase in plan.phases]
        for result in execute_phases(self.target, remaining, execute):
            yield result, copies.pop(result.step.path, None)

    async def _put(self, send: Send, step: Step) -> Version:
        """Creates or changes a node, with the TTL that is left now. Raises ClientError."""
        key = text_of(step.path)
        asked = clocks.monotonic()
        ttl = self._ledger.ttl_to_write(step.path, asked)
        value = step.entry.value
        existing = step.existing
        if value is None and existing is not None:
            return await self._set_directory_ttl(send, step, ttl)
        if value is None:
            call = keys.make_directory(key, ttl=ttl, prev_exist=False)
        elif existing is None:
            call = keys.set(key, text_of(value), ttl=ttl, prev_exist=False)
        elif _is_renewal(step):
            call = keys.set(key, None, ttl=ttl, prev_index=existing.modified, refresh=True)
        else:
            call = keys.set(key, text_of(value), ttl=ttl, prev_index=existing.modified)
        result = await send(call)
        return Version.of(result.node, asked, clocks.monotonic())

    async def _set_directory_ttl(self, send: Send, step: Step, ttl: int | None) -> Version:
        """Changes a directory's TTL, unless another client has. Raises ClientError.

        v2 has no compare-and-swap for directories. So if the response shows that this write has
        replaced another client's TTL, that TTL is put back. If there is no response, or putting it
        back fails, the directory is named.
        """
        key = text_of(step.path)
        asked = clocks.monotonic()
        if _is_renewal(step):
            call = keys.set(key, None, ttl=ttl, prev_exist=True, refresh=True)
        else:
            call = keys.make_directory(key, ttl=ttl, prev_exist=True)
        try:
            result = await send(call)
        except errors.OutcomeUnknown, errors.RaftInternal:
            self.problems[step.path] = Problem.TTL_REPLACED
            raise
        answered = clocks.monotonic()
        replaced = result.prev_node
        assert replaced is not None
        if is_unchanged(self._ledger.copy_of(step.path), Version.of(replaced, asked, answered)):
            return Version.of(result.node, asked, answered)
        their_ttl = None if replaced.expiration is None else max(replaced.ttl or 0, 1)
        value = None if replaced.dir else replaced.value
        try:
            await send(keys.set(key, value, ttl=their_ttl, prev_exist=True))
        except errors.ClientError:
            self.problems[step.path] = Problem.TTL_REPLACED
            raise
        raise errors.CompareFailed(101, "Compare failed", key, result.etcd_index)


def describe_problems(problems: dict[bytes, Problem]) -> Iterator[str]:
    """Yields lines that together name all paths, a few in each, and then what to do."""
    for title, paths in _by_kind(problems):
        for start in range(0, len(paths), _PATHS_PER_LINE):
            names = map(printable_path, paths[start : start + _PATHS_PER_LINE])
            yield f"{title}: {', '.join(names)}"
    yield from _advice(problems)


def _by_kind(problems: dict[bytes, Problem]) -> Iterator[tuple[str, list[bytes]]]:
    """Yields the description and the sorted paths of each kind of problem that occurs."""
    for kind in Problem:
        if paths := sorted(path for path, problem in problems.items() if problem is kind):
            yield kind.value[0].upper() + kind.value[1:], paths


def _advice(problems: dict[bytes, Problem]) -> Iterator[str]:
    if not {Problem.DIFFERENT, Problem.ONLY_IN_SOURCE}.isdisjoint(problems.values()):
        yield "If no client has moved yet, run this again with --overwrite"


def _is_renewal(step: Step) -> bool:
    """Returns whether a step only replaces one TTL by another."""
    existing = step.existing
    if step.action != "change" or existing is None or existing.value != step.entry.value:
        return False
    return existing.ttl is not None and step.entry.ttl is not None


def _above(path: bytes) -> tuple[bytes, ...]:
    """Returns the directories above a path, including the root."""
    return () if path == b"/" else (*parents(path), b"/")


def _list(client: Client, path: bytes, *, recursive: bool = True) -> Subtree:
    """Reads a subtree. Raises TransferError or V2Missing if the server rejects that."""
    try:
        return read_subtree(client, path, recursive=recursive)
    except (ApiError, errors.EtcdError) as error:
        reason = f"{client.endpoints[0]} rejected the request to list its keys: {error}"
        if isinstance(error, ApiError) and error.status == HTTPStatus.NOT_FOUND:
            advice = "etcd 3.4 and 3.5 serve the v2 API only with --enable-v2, 3.6 never"
            raise V2Missing(f"{reason}; {advice}", client.endpoints[0]) from error
        raise TransferError(reason) from error
