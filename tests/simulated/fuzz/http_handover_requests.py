"""Generates valid HTTP/1 requests on both sides of the line between ordinary and unusual ones."""

from __future__ import annotations

from hypothesis import strategies as st

from tests.simulated.fuzz.mutations import Stream

_METHODS = ("GET", "PUT", "POST", "DELETE", "HEAD", "OPTIONS", "PATCH", "put", "FOO")
_USUAL_TARGETS = (
    "/v2/keys/a",
    "/v2/keys/a?value=1&ttl=10",
    "/v2/keys/a?quorum=true",
    "/v2/keys/?recursive=true&sorted=true",
    "/v2/keys/w?wait=true",
    "/v2/keys/w?wait=true&stream=true",
    "/v2/keys/?wait=true&recursive=true&waitIndex=1",
    "/v2/members/1",
    "/version",
    "/nope",
)
_TARGET_PARTS = (
    *("/v2", "/keys", "/v2/keys", "/members", "/version", "/", "/.", "/..", "?", "?value=", "&"),
    *("%2F", "%2f", "%76", "%25", "%0A", "%00", "%ff", "%2e", "é"),
    *(chr(code) for code in range(0x21, 0x7F) if not chr(code).isalnum()),
)
_TARGETS = st.sampled_from(_USUAL_TARGETS) | st.builds(
    lambda start, parts: start + "".join(parts),
    st.sampled_from(("/", "/v2", "/v2/keys", "/v2/keys/")),
    st.lists(st.sampled_from(_TARGET_PARTS), max_size=4),
)
_FIELDS = (
    "Connection: close",
    "Connection: Upgrade\r\nUpgrade: h2c",
    "Connection: Upgrade\r\nUpgrade: websocket",
    "Proxy-Connection: close",
    "Sec-WebSocket-Key1: k",
    "Content-Encoding: gzip",
    "Content-Type: text/plain",
    "Expect: 100-continue",
    "Expect: more",
    "Origin: http://o",
    "User-Agent: a\r\nUser-Agent: b",
    "X: y\r\n  folded",
    "X:",
    "X: \xe9\t\xe9",
    "\r\n".join(f"X-{number}:" for number in range(97)),
    "\r\n".join(f"X-{number}:" for number in range(130)),
    "X: " + "x" * 15_000,
    "X: " + "x" * 70_000,
)


@st.composite
def _request(draw: st.DrawFn) -> bytes:
    method = draw(st.sampled_from(_METHODS[:2]) | st.sampled_from(_METHODS))
    version = draw(st.sampled_from(("HTTP/1.1",) * 3 + ("HTTP/1.0\r\nConnection: keep-alive",)))
    fields = ["Host: localhost", "Content-Type: application/x-www-form-urlencoded"]
    fields += draw(st.lists(st.sampled_from(_FIELDS), max_size=1))
    size = draw(st.sampled_from((0, 1, 1, 3000, 600_000)))
    body = b"value=" + b"v" * size if size else b""
    if version == "HTTP/1.1" and draw(st.booleans()):
        fields.append("Transfer-Encoding: chunked")
        body = (b"%x\r\n%b\r\n" % (len(body), body) if body else b"") + b"0\r\n\r\n"
    else:
        fields.append(f"Content-Length: {len(body)}")
    head = "".join(f"{line}\r\n" for line in (f"{method} {draw(_TARGETS)} {version}", *fields, ""))
    line_end = draw(st.sampled_from(("\r\n", "\r\n", "\n")))
    return head.replace("\r\n", line_end).encode() + body


VALID_STREAMS = st.builds(
    lambda requests, cuts: Stream(b"".join(requests), cuts),
    st.lists(_request(), min_size=1, max_size=6),
    st.lists(st.integers(0, 4000), min_size=1, max_size=4),
)
