"""Frames a series of responses for many gRPC streams, and encodes each response only once."""

from collections.abc import Iterable
from itertools import groupby

from vard_http._api.v3.rpc.grpc_wire import MESSAGE_PREFIX_BYTES
from vard_http._protobuf.protobuf import Message, encode


class Series:
    """Holds encoded responses. It keeps its results, so it must not outlive the sending."""

    def __init__(self, responses: Iterable[Message]) -> None:
        self.messages = list(map(encode, responses))
        self._framed: dict[tuple[bytes, ...], bytes] = {}

    def framed(self, suffixes: tuple[bytes, ...]) -> bytes:
        """Returns each message with its prefix, once for each suffix (see `Call.send`)."""
        if suffixes not in self._framed:
            self._framed[suffixes] = self._frame(suffixes)
        return self._framed[suffixes]

    def _frame(self, suffixes: tuple[bytes, ...]) -> bytes:
        # Suffixes of one length share the prefix. With an empty item before them, a single join
        # puts the prefix and the message before each.
        runs = [(size, (b"", *run)) for size, run in groupby(suffixes, len)]
        parts = []
        for message in self.messages:
            for size, run in runs:
                prefix = (len(message) + size).to_bytes(MESSAGE_PREFIX_BYTES)
                parts.append((prefix + message).join(run))
        return b"".join(parts)
