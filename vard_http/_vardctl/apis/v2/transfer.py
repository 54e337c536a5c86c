"""`Transfer` with the v2 API, using the planner of `vard_http._backup`."""

from collections.abc import Iterable, Iterator, Sequence

from vard_http._migration.execution import execute_phases
from vard_http._migration.plan import Mode, make_plan
from vard_http._util.formatting import pluralize, printable_path, summarize_paths
from vard_http._vardctl.apis.dump_format import (
    Document,
    DumpFile,
    FileFormat,
    V2Header,
    current_time,
    document_of,
    encode_v2_file,
)
from vard_http._vardctl.apis.hints import v3_key_hint
from vard_http._vardctl.apis.subtree import Source, Subtree, open_subtree, pages_of, read_subtree
from vard_http._vardctl.apis.transfer import Dump, Load, Transfer, Writer
from vard_http._vardctl.apis.v2.keyspace import hinting_at_v3
from vard_http._vardctl.output.console import ExitCode, command_error, echo_error
from vard_http.client import KeyNotFound
from vard_http.client._tree import (
    Tree,
    hidden_roots,
    is_within,
    move_subtree,
    parents,
    path_of,
    possibly_mangled_paths,
)


class V2Transfer(Transfer):
    """Copies keys and directories with their TTLs."""

    def dump(
        self,
        key: str,
        file_format: FileFormat,
        source: Source,
        hidden: Sequence[str],
        write: Writer,
    ) -> Dump:
        root = path_of(key)
        hidden_paths = [path_of(name) for name in hidden]
        for path in hidden_paths:
            if not is_within(path, root):
                reason = f"--hidden {printable_path(path)} is not below {printable_path(root)}"
                raise command_error(ExitCode.BAD_ARGUMENTS, reason)
        client = self._session.client
        with (
            hinting_at_v3(self._session, key),
            open_subtree(client, root, source=source, hidden=hidden_paths) as subtree,
        ):
            pages = subtree.pages
            warnings: list[str] = []
            if subtree.inexact_reason:
                listing = subtree.read_all()
                if source != "listing":
                    _require_no_loss(root, listing)
                pages = pages_of(listing.tree)
                warnings += _describe_omissions(listing)
            header = V2Header(root, subtree.index, current_time(), not subtree.inexact_reason)
            count = _write_file(header, pages, file_format, write)
        if not count and (hint := v3_key_hint(self._session, key)):
            warnings.append(f"The dump is empty, because v2 has no keys{hint}")
        return Dump(f"{pluralize(count, 'node', 'nodes')} of {printable_path(root)}", warnings)

    def plan_load(self, file: DumpFile, to: str | None, mode: Mode) -> Load:
        client = self._session.client
        document = document_of(file)
        root = document.key if to is None else path_of(to)
        wanted = _relocate(document, root)
        try:
            current = read_subtree(client, root, hidden=hidden_roots(wanted))
        except KeyNotFound:
            current = Subtree({}, 0)
        existing = (
            current.tree if document.exact else _without_unlisted_hidden(current.tree, wanted)
        )
        plan = make_plan(wanted, existing, mode)
        warnings = []
        if mode == "replace" and (current.inexact_reason or not document.exact):
            reason = current.inexact_reason or "the file was made from a listing, which omits them"
            warnings.append(f"Hidden nodes that are not in the file are not removed: {reason}")
        return Load(plan, warnings, lambda: execute_phases(client, plan.phases))


def _write_file(
    header: V2Header, pages: Iterable[Tree], file_format: FileFormat, write: Writer
) -> int:
    """Returns the number of nodes that it has written."""
    count = 0

    def counted(page: Tree) -> Tree:
        nonlocal count
        count += len(page)
        return page

    for part in encode_v2_file(header, map(counted, pages), file_format):
        write(part)
    return count


def _require_no_loss(root: bytes, listing: Subtree) -> None:
    """Raises CommandError except for a single key in UTF-8, since any directory can hide nodes."""
    entry = listing.tree.get(root)
    if entry is None or entry.is_directory or possibly_mangled_paths(listing.tree):
        reason = (
            "the dump would lack hidden nodes, whose names start with _, and bytes that are not"
            f" UTF-8, because {listing.inexact_reason}. To accept that, give --source listing,"
            " and name the hidden nodes that you need with --hidden"
        )
        raise command_error(ExitCode.BAD_ARGUMENTS, reason)


def _describe_omissions(subtree: Subtree) -> Iterator[str]:
    yield (
        f"The dump is not exact, because {subtree.inexact_reason}: hidden nodes, whose names start"
        " with _, are missing unless named with --hidden"
    )
    if paths := possibly_mangled_paths(subtree.tree):
        yield (
            f"{pluralize(len(paths), 'node holds', 'nodes hold')} U+FFFD, which servers show for"
            f" bytes that are not UTF-8: {summarize_paths(paths)}"
        )


def _relocate(document: Document, root: bytes) -> Tree:
    """Returns the document's nodes with their paths moved under `root`."""
    root_entry = document.tree.get(document.key)
    if root == b"/" and root_entry is not None:
        if not root_entry.is_directory:
            reason = "the file holds one key: --to must name a key"
            raise command_error(ExitCode.BAD_ARGUMENTS, reason)
        if root_entry.ttl is not None:
            name = printable_path(document.key)
            echo_error(f"The TTL of {name} is left out: the root cannot have one")
    return move_subtree(document.tree, document.key, root)


def _without_unlisted_hidden(existing: Tree, wanted: Tree) -> Tree:
    """Hides from the plan the hidden nodes that an inexact dump cannot know, and their parents.

    `--mode replace` would otherwise remove them.
    """
    protected = set()
    for path, entry in existing.items():
        if path not in wanted and hidden_roots({path: entry}):
            protected.add(path)
            protected.update(parents(path))
    return {
        path: entry for path, entry in existing.items() if path in wanted or path not in protected
    }
