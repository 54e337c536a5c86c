"""The v2 error codes and their HTTP responses (v2 contract 7.1)."""

from typing import Final

from vard_http._gocompat.encoding import json_string, public_path

KEY_NOT_FOUND: Final = 100
COMPARE_FAILED: Final = 101
NOT_A_FILE: Final = 102
NOT_A_DIRECTORY: Final = 104
KEY_EXISTS: Final = 105
ROOT_READ_ONLY: Final = 107
DIRECTORY_NOT_EMPTY: Final = 108
UNAUTHORIZED: Final = 110
PREV_VALUE_REQUIRED: Final = 201
TTL_NOT_A_NUMBER: Final = 202
INDEX_NOT_A_NUMBER: Final = 203
INVALID_FIELD: Final = 209
INVALID_FORM: Final = 210
REFRESH_VALUE: Final = 211
REFRESH_TTL_REQUIRED: Final = 212
RAFT_INTERNAL: Final = 300
EVENT_INDEX_CLEARED: Final = 401

_STATUS_AND_MESSAGE: Final[dict[int, tuple[int, str]]] = {
    KEY_NOT_FOUND: (404, "Key not found"),
    COMPARE_FAILED: (412, "Compare failed"),
    NOT_A_FILE: (403, "Not a file"),
    NOT_A_DIRECTORY: (400, "Not a directory"),
    KEY_EXISTS: (412, "Key already exists"),
    ROOT_READ_ONLY: (400, "Root is read only"),
    DIRECTORY_NOT_EMPTY: (403, "Directory not empty"),
    UNAUTHORIZED: (401, "The request requires user authentication"),
    PREV_VALUE_REQUIRED: (400, "PrevValue is Required in POST form"),
    TTL_NOT_A_NUMBER: (400, "The given TTL in POST form is not a number"),
    INDEX_NOT_A_NUMBER: (400, "The given index in POST form is not a number"),
    INVALID_FIELD: (400, "Invalid field"),
    INVALID_FORM: (400, "Invalid POST form"),
    REFRESH_VALUE: (400, "Value provided on refresh"),
    REFRESH_TTL_REQUIRED: (400, "A TTL must be provided on refresh"),
    RAFT_INTERNAL: (500, "Raft Internal Error"),
    EVENT_INDEX_CLEARED: (400, "The event in requested index is outdated and cleared"),
}
"""Maps each error code that this server returns to its HTTP status and etcd's message."""


class StoreError(Exception):
    """Raised when a v2 request fails with one of etcd's error codes.

    `cause` holds raw bytes and may contain an internal path (`/1/foo`); the response body shows the
    public one (`/foo`). `index` is the etcd index at the time of the error, or 0 if the request was
    rejected before it reached the store.
    """

    def __init__(self, code: int, cause: bytes = b"", index: int = 0) -> None:
        super().__init__(code, cause, index)
        self.code = code
        self.cause = cause
        self.index = index

    def __str__(self) -> str:
        return f"{self.code}: {self.message} ({self.cause!r}) [{self.index}]"

    @property
    def message(self) -> str:
        return _STATUS_AND_MESSAGE[self.code][1]

    @property
    def status(self) -> int:
        return _STATUS_AND_MESSAGE[self.code][0]

    def to_json(self) -> bytes:
        """Returns the response body with its trailing newline. An empty cause is omitted."""
        public = public_path(self.cause)
        cause = b'"cause":%b,' % json_string(public) if public else b""
        fields = self.code, self.message.encode(), cause, self.index
        return b'{"errorCode":%d,"message":"%b",%b"index":%d}\n' % fields
