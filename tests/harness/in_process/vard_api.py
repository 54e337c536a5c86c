"""A vard client that drives a VardSession without a socket."""

from tests.harness.in_process.http_api import FakeTransport
from vard_http._api.vard.codec import take_frame
from vard_http._api.vard.session import VardServer, VardSession

ALICE = b"0aac4d743ccc4473a2e04f4072734722"
BOB = b"0f5f33f091094d5db68a72e9f4cf9b14"


def framed(*texts: bytes) -> bytes:
    """Returns the payloads as consecutive frames."""
    return b"".join(len(text).to_bytes(4, "little") + text for text in texts)


class FakeVardClient:
    """Connects to a server and, unless `name` is None, sends its client ID."""

    def __init__(self, server: VardServer, name: bytes | None = ALICE) -> None:
        self.transport = FakeTransport()
        self.session: VardSession = server.make_session()
        self._buffer = bytearray()
        self.session.connection_made(self.transport)
        if name is not None:
            self.send(name)

    def send(self, *texts: bytes) -> None:
        self.session.data_received(framed(*texts))

    def responses(self) -> list[bytes]:
        """Returns the responses that have arrived since the last call."""
        self._buffer += self.transport.take()
        texts = []
        while (text := take_frame(self._buffer)) is not None:
            texts.append(text)
        return texts

    def disconnect(self) -> None:
        self.session.connection_lost(None)
