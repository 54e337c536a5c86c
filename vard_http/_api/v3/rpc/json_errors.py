"""Renders the errors of the JSON gateway, in the form of the claimed etcd version.

The forms are specified in v3 contract 7 and 3.5-3.7 contract 6.
"""

from http import HTTPStatus
from typing import Final

from vard_http._api.common.request import CONTENT_JSON, plain_error
from vard_http._config.claim import Claim
from vard_http._gocompat.encoding import json_string
from vard_http._listener.responses import Response
from vard_http._statemachine.mvcc import errors
from vard_http._statemachine.mvcc.errors import StatusError

_HTTP_STATUS: Final = {
    errors.INVALID_ARGUMENT: 400,
    errors.DEADLINE_EXCEEDED: 504,
    errors.NOT_FOUND: 404,
    errors.PERMISSION_DENIED: 403,
    errors.RESOURCE_EXHAUSTED: 429,
    errors.OUT_OF_RANGE: 400,
    errors.UNIMPLEMENTED: 501,
    errors.UNAVAILABLE: 503,
    errors.UNAUTHENTICATED: 401,
}
"""Maps gRPC status codes to HTTP statuses. FailedPrecondition varies, and all others are 500."""

_TRAILER: Final = (b"Trailer", b"Grpc-Trailer-Content-Type")


def _http_status(claim: Claim, error: StatusError) -> int:
    """Returns the HTTP status that corresponds to a gRPC status."""
    if error.code == errors.FAILED_PRECONDITION:
        return claim.failed_precondition_http_status
    return _HTTP_STATUS.get(error.code, 500)


def gateway_error(claim: Claim, error: StatusError) -> Response:
    """Returns the response for a call that the gateway itself rejects."""
    return Response(_http_status(claim, error), (CONTENT_JSON,), _error_object(claim, error))


def method_error(claim: Claim, error: StatusError) -> Response:
    """Returns the response for a unary call whose method has failed."""
    headers = (CONTENT_JSON, _TRAILER) if claim.json_error_has_trailer else (CONTENT_JSON,)
    return Response(_http_status(claim, error), headers, _error_object(claim, error))


def stream_error(claim: Claim, error: StatusError) -> Response:
    """Returns the response for a stream that has failed before its first message."""
    return Response(_http_status(claim, error), (CONTENT_JSON,), error_line(claim, error))


def error_line(claim: Claim, error: StatusError) -> bytes:
    """Returns the last line of a stream that has failed."""
    if claim.json_errors_are_statuses:
        return b'{"error":%b}\n' % _error_object(claim, error)
    status = _http_status(claim, error)
    phrase = json_string(HTTPStatus(status).phrase.encode())
    fields = (error.code, status, _quoted_text(error), phrase)
    return b'{"error":{"grpc_code":%d,"http_code":%d,"message":%b,"http_status":%b}}' % fields


def unknown_path(claim: Claim) -> Response:
    """Returns the response for a path under the gateway's prefixes that names no method."""
    if claim.json_errors_are_statuses:
        return gateway_error(claim, StatusError(errors.NOT_FOUND, "Not Found"))
    return plain_error(404, b"Not Found")


def not_a_post(claim: Claim) -> Response:
    """Returns the response for an HTTP method other than POST."""
    if claim.json_errors_are_statuses:
        return gateway_error(claim, StatusError(errors.UNIMPLEMENTED, "Method Not Allowed"))
    return plain_error(405, b"Method Not Allowed")


def _error_object(claim: Claim, error: StatusError) -> bytes:
    text = _quoted_text(error)
    values = {"code": b"%d" % error.code, "error": text, "message": text}
    members = (b'"%b":%b' % (name.encode(), values[name]) for name in claim.json_error_fields)
    return b"{%b}" % b",".join(members)


def _quoted_text(error: StatusError) -> bytes:
    return json_string(error.text.encode("utf-8", "surrogateescape"))
