"""Converts between v3 keys with their leases and the files of `dump` and `load`."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import NamedTuple

from vard_http._util.formatting import printable_path
from vard_http._vardctl.apis.dump_format import (
    V3_API,
    DocumentError,
    DumpFile,
    Fields,
    FileFormat,
    check_ttl,
    decode_entry,
    decode_key,
    encode_file,
    encode_pair,
)
from vard_http._vardctl.apis.v3.leases import format_lease, parse_lease
from vard_http._vardctl.apis.v3.ranges import is_in_subtree
from vard_http._vardctl.output.formatting import encode_field
from vard_http.client._tree import parents
from vard_http.client.v3 import KeyValue


class DumpedLease(NamedTuple):
    """A DumpedLease has `ttl` seconds left. An `id` of 0 stands for any lease, as for a v2 TTL."""

    id: int
    ttl: int


class DumpedKey(NamedTuple):
    """A DumpedKey has a value, and may have a lease."""

    value: bytes
    lease: DumpedLease | None = None


class V3Document(NamedTuple):
    """Holds the subtree of `root`, as it was at `revision`."""

    root: bytes
    keys: Mapping[bytes, DumpedKey]
    revision: int = 0


class V3Header(NamedTuple):
    """Describes a dump of the subtree of `root`. `taken` is its time (RFC 3339)."""

    root: bytes
    revision: int
    taken: str


def encode_v3_file(
    header: V3Header,
    pages: Iterable[list[KeyValue]],
    ttl_of: Callable[[int], int],
    file_format: FileFormat,
) -> Iterator[bytes]:
    """Yields a file as UTF-8 text, one page at a time. The leases follow the keys."""
    leases: set[int] = set()

    def encode_node(kv: KeyValue) -> Fields:
        node = encode_pair(kv.key, kv.value)
        if kv.lease:
            leases.add(kv.lease)
            node["lease"] = format_lease(kv.lease)
        return node

    def last_fields() -> Fields:
        return {"leases": [{"id": format_lease(id), "ttl": ttl_of(id)} for id in sorted(leases)]}

    first_fields = {
        "api": V3_API,
        **encode_field("key", header.root),
        "index": header.revision,
        "taken": header.taken,
        "exact": True,
    }
    nodes = (list(map(encode_node, page)) for page in pages)
    return encode_file(first_fields, nodes, file_format, last_fields)


def v3_document_of(file: DumpFile) -> V3Document:
    """Returns the keys in a v3 dump, or in a v2 dump without directories. Raises DocumentError.

    A key in a v2 dump gets the shortest TTL among its own and those of its directories.
    """
    root = decode_key("the file", file)
    leases = _decode_leases(file)
    keys: dict[bytes, DumpedKey] = {}
    directory_ttls: dict[bytes, int] = {}
    for number, node in enumerate(file.nodes, 1):
        key = decode_key(f"node {number}", node)
        location = f"node {number}, {printable_path(key)},"
        entry = decode_entry(location, node)
        if entry.value is None:
            if entry.ttl is not None:
                directory_ttls[key] = entry.ttl
            continue
        if not key or not is_in_subtree(key, root):
            raise DocumentError(
                f"{location} is not below {printable_path(root)}, the key of the file"
            )
        if key in keys:
            raise DocumentError(f"{location} is a duplicate")
        lease = None if entry.ttl is None else DumpedLease(0, entry.ttl)
        if node.lease is not None:
            if lease is not None:
                raise DocumentError(f"{location} has both a lease and a TTL")
            lease = leases.get(_decode_lease_id(location, node.lease))
            if lease is None:
                raise DocumentError(f"{location} has a lease that is not in `leases`")
        keys[key] = DumpedKey(entry.value, lease)
    if directory_ttls:
        keys = dict(_with_directory_ttls(keys, directory_ttls))
    return V3Document(root, keys, file.index)


def _decode_leases(file: DumpFile) -> dict[int, DumpedLease]:
    leases = {}
    for number, record in enumerate(file.leases, 1):
        location = f"lease {number}"
        lease_id = _decode_lease_id(location, record.id)
        check_ttl(location, record.ttl)
        if lease_id in leases:
            raise DocumentError(f"{location} is a duplicate")
        leases[lease_id] = DumpedLease(lease_id, record.ttl)
    return leases


def _decode_lease_id(location: str, text: str) -> int:
    try:
        return parse_lease(text)
    except ValueError as error:
        raise DocumentError(f"{location} has the lease ID {text!r}, but {error}") from None


def _with_directory_ttls(
    keys: Mapping[bytes, DumpedKey], directory_ttls: Mapping[bytes, int]
) -> Iterator[tuple[bytes, DumpedKey]]:
    for key, entry in keys.items():
        ttls = [directory_ttls[path] for path in parents(key) if path in directory_ttls]
        if ttls and (entry.lease is None or entry.lease.ttl > min(ttls)):
            yield key, DumpedKey(entry.value, DumpedLease(0, min(ttls)))
        else:
            yield key, entry
