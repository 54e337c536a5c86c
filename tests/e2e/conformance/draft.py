"""Builds /v2/keys requests from their parts and serializes them."""

import random
from dataclasses import dataclass, field

from tests.e2e.conformance.steps import SingleRequest
from tests.harness.clients.wire import FORM, request_bytes
from tests.harness.samples.v2_vocabulary import percent_encoded

PREFIX = b"/v2/keys"

Parameter = tuple[bytes, bytes]


@dataclass
class RequestDraft:
    """Describes a /v2/keys request. The body is `raw_form` as it is, or else `form` encoded.

    With `chunk_split`, the body is sent as two chunks, split at that fraction of its length.
    """

    category: str
    method: str
    key: bytes
    query: list[Parameter] = field(default_factory=list)
    form: list[Parameter] | None = None
    content_type: str = FORM
    raw_form: bytes | None = None
    chunk_split: float | None = None

    def spread(self, parameters: list[Parameter], rng: random.Random) -> RequestDraft:
        """Shuffles the parameters of a write, and distributes them between query and form."""
        rng.shuffle(parameters)
        placement = rng.choices(("form", "query", "both"), (5, 2, 2))[0]
        self.form = []
        for parameter in parameters:
            into_form = placement == "form" or (placement == "both" and rng.random() < 0.5)
            (self.form if into_form else self.query).append(parameter)
        self.chunk_split = rng.random() if rng.random() < 0.04 else None
        return self

    def to_step(self) -> SingleRequest:
        """Serializes the request."""
        body = self.raw_form
        if body is None and self.form is not None:
            body = encode(self.form)
        headers = {"Content-Type": self.content_type} if body is not None else {}
        if body is not None and self.chunk_split is not None:
            headers["Transfer-Encoding"] = "chunked"
            body = _chunks(body, self.chunk_split)
        data = request_bytes(self.method, target(self.key, self.query), headers, body)
        return SingleRequest(self.category, data, self.method, self.key.rstrip(b"/"))


def encode(parameters: list[Parameter]) -> bytes:
    """Encodes parameters as a form or query string."""
    return b"&".join(name + b"=" + percent_encoded(value) for name, value in parameters)


def target(key: bytes, parameters: list[Parameter]) -> bytes:
    """Returns a request target. The key is not escaped."""
    return PREFIX + key + (b"?" + encode(parameters) if parameters else b"")


def _chunks(body: bytes, fraction: float) -> bytes:
    split = int(fraction * len(body))
    parts = [part for part in (body[:split], body[split:]) if part]
    return b"".join(b"%x\r\n%s\r\n" % (len(part), part) for part in parts) + b"0\r\n\r\n"
