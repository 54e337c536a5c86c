"""Runs a small DNS server on loopback, for the tests of SRV discovery."""

import socketserver
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager

import dns.flags
import dns.message
import dns.rcode
import dns.rdatatype
import dns.rrset

Records = Mapping[str, tuple[str, str]]
"""Maps a name to the type and data of its record, such as `("SRV", "1 1 2379 localhost.")`."""


@contextmanager
def name_server(records: Records, address: tuple[str, int] = ("127.0.0.1", 0)) -> Iterator[int]:
    """Serves `records` for the duration of a `with` block, and yields the UDP port."""

    class Handler(socketserver.DatagramRequestHandler):
        def handle(self) -> None:
            self.wfile.write(_build_response(self.rfile.read(), records))

    with socketserver.UDPServer(address, Handler) as server:
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()
            thread.join()


def _build_response(query: bytes, records: Records) -> bytes:
    request = dns.message.from_wire(query)
    response = dns.message.make_response(request)
    response.flags |= dns.flags.RA
    (question,) = request.question
    kind, text = records.get(str(question.name), (None, ""))
    if kind is None:
        response.set_rcode(dns.rcode.NXDOMAIN)
    elif kind == dns.rdatatype.to_text(question.rdtype):
        response.answer.append(dns.rrset.from_text(question.name, 60, "IN", kind, text))
    return response.to_wire()
