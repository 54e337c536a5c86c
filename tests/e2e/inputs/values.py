"""Awkward values for every type of field, and messages that are built from their definitions.

Most values come from small pools, so that a request meets what earlier ones have created. No pool
holds the user root or a real member's ID: a client may lock itself out, but the check must not.
"""

import base64
import enum

import msgspec.inspect

from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import UINT32, UINT64, fields, is_message
from vard_http._statemachine.mvcc.validation import LARGE_TXN_OPERATIONS

SET_TITLE = b"\x1b]0;title\x07"
"""A terminal that receives this sequence unescaped changes its window's title."""

LATIN_1 = "jürgen".encode("latin-1")

PLAIN = (b"a", b"b", b"a/b")

AWKWARD = (
    b"",
    LATIN_1,
    SET_TITLE,
    b"\0",  # also the end of a range that has no end
    b"nul\0inside",
    b"\xff\xff",  # a prefix that has no successor
    b"\xed\xa0\x80",  # a lone surrogate in UTF-8's form
    b"k8s\0\n\xff",  # the magic number of a Kubernetes object, and a truncated field
    b"two\r\nlines",
    b"/registry/pods/../%zz%s{0}",
    b"[/bold]<b>'\"\\",
    "ü\u202e\U0001f600".encode(),
)

INTEGERS = (-1, -(1 << 63), (1 << 63) - 1, 1 << 31, 1 << 32, 9_000_000_000, 10**15)

JSON_VALUES = (None, True, [], {}, [None], "", "\ud800", 0.5, 1e308, 1 << 64, -(10**30))

_MAX_DEPTH = 4
_NAME_FIELDS = ("key", "name", "role", "user", "perm", "leader")


def text(raw):
    return raw.decode(errors="surrogateescape")


class Values:
    """Draws from `random`. Peer URLs lead to `closed_port` on loopback, or are not valid names."""

    def __init__(self, random, huge_bytes, closed_port, spare_member_ids=()):
        self.random = random
        self._huge_bytes = huge_bytes
        self._closed_port = closed_port
        self._spare_member_ids = spare_member_ids

    def chance(self, probability):
        return self.random.random() < probability

    def raw(self):
        if self.chance(0.04):
            size = self.random.choice((5000, 70_000, self._huge_bytes))
            return self.random.choice(AWKWARD).ljust(size, b"x")
        return self.random.choice(PLAIN if self.chance(0.45) else AWKWARD)

    def integer(self):
        return self.random.choice((0, 1, 2, 3, 60) if self.chance(0.6) else INTEGERS)

    def member_id(self):
        return self.random.choice((*self._spare_member_ids, self.integer() % (1 << 64)))

    def url(self):
        scheme = self.random.choice(("http", "http", "https", "unix", "HTTP"))
        return f"{scheme}://{self.random.choice(self.addresses())}"

    def addresses(self):
        port = self._closed_port
        raw = text(self.raw())
        huge = "x" * self._huge_bytes
        return (
            f"127.0.0.1:{port}",
            f"127.0.0..1:{port}",
            f"{'x' * 70}:{port}",
            f"{huge}:{port}",
            f"[..]:{port}",
            "127.0.0.1:99999",
            f"127.0.0.1:{'9' * 5000}",
            f"127.0.0.1:{port}?{raw}",
            f"127.0.0.1:{port}#{huge}",
            f"127.0.0.1:{port}\n",
            f"{text(LATIN_1)}@127.0.0.1:{port}",
            f"\u2100[@127.0.0.1:{port}",  # U+2100 normalizes to "a/c", which urlsplit rejects.
        )

    def message(self, kind, depth=0):
        """Returns a protobuf message. Few options are set at once, as most combinations fail."""
        alternative = self.random.choice(sorted(kind.ONEOF) or [None])
        values = {}
        for field in fields(kind):
            if field.name in kind.ONEOF:
                is_set = field.name == alternative
            elif field.name in _NAME_FIELDS or field.repeated:
                is_set = self.chance(0.95)
            else:
                is_set = self.chance(1.6 / len(fields(kind)))
            if not is_set or (is_message(field.kind) and depth == _MAX_DEPTH):
                continue
            if field.repeated:
                count = self.random.choice((1, 1, 1, 2))
                values[field.name] = [self._field(field, depth) for _ in range(count)]
            else:
                values[field.name] = self._field(field, depth)
        return kind(**values)

    def large_txn(self):
        """Returns a Txn that gets its own kind of entry. Nesting keeps it within --max-txn-ops."""

        def group(prefix):
            puts = [pb.PutRequest(b"%b/%d" % (prefix, number)) for number in range(64)]
            return pb.TxnRequest(success=[pb.RequestOp(request_put=put) for put in puts])

        groups = [group(b"large/%d" % number) for number in range(LARGE_TXN_OPERATIONS // 64)]
        if self.chance(0.5):
            groups.append(self.message(pb.TxnRequest))
        return pb.TxnRequest(success=[pb.RequestOp(request_txn=txn) for txn in groups])

    def _field(self, field, depth):
        kind = field.kind
        if is_message(kind):
            return self.message(kind, depth + 1)
        if isinstance(kind, enum.EnumMeta):
            unknown = (-1, 99, (1 << 31) - 1)
            return int(self.random.choice(list(kind) if self.chance(0.8) else unknown))
        if field.name.endswith("URLs"):
            return self.url()
        draw = {
            bytes: self.raw,
            str: lambda: text(self.raw()),
            bool: lambda: True,
            int: self.integer,
            UINT64: self.member_id,
            UINT32: lambda: self.integer() % (1 << 32),
        }
        return draw[kind]()

    def json_of(self, value):
        """Returns a message as the gateway takes it, now and then with a value of a wrong type."""
        if self.chance(0.03):
            return self.random.choice(JSON_VALUES)
        if isinstance(value, bytes):
            return base64.b64encode(value).decode()
        if isinstance(value, list):
            return [self.json_of(item) for item in value]
        if is_message(type(value)):
            items = msgspec.structs.asdict(value).items()
            return {name: self.json_of(item) for name, item in items if item}
        return value

    def document(self, kind):
        """Returns JSON for a type that msgspec decodes."""
        return self._document(msgspec.inspect.type_info(kind))

    def _document(self, info):
        if self.chance(0.06):
            return self.random.choice(JSON_VALUES)
        match info:
            case msgspec.inspect.StructType():
                chosen = [field for field in info.fields if field.required or self.chance(0.4)]
                return {field.name: self._document(field.type) for field in chosen}
            case msgspec.inspect.UnionType():
                return self._document(info.types[0])
            case msgspec.inspect.ListType():
                return [self._document(info.item_type) for _ in range(self.random.randrange(3))]
            case msgspec.inspect.LiteralType():
                return self.random.choice(info.values)
            case msgspec.inspect.BytesType():
                return self.json_of(self.raw())
            case msgspec.inspect.StrType():
                return text(self.raw())
            case msgspec.inspect.BoolType():
                return self.chance(0.8)
        return self.integer()
