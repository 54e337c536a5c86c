"""A prefix in an S3 bucket as a backup location. botocore finds the endpoint and credentials."""

import base64
import contextlib
import errno
import hashlib
import os
import re
import threading
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, BinaryIO, Final

import botocore.config
import botocore.session
from botocore import exceptions

from vard_http._backup.locations.location import Archived, StoredFile
from vard_http._backup.locations.streams import as_file, blocks
from vard_http._util.invisible import INVISIBLE, describe_invisible
from vard_http._util.randomness import secure_rng
from vard_http._util.units import NANOSECONDS_PER_SECOND

PART_BYTES: Final = 8 << 20
_EQUAL_PARTS: Final = 9000
"""R2 requires parts of equal size. This many hold 70 GiB."""

_PARTS_PER_SIZE: Final = 10
"""Later parts grow by PART_BYTES after this many, so that S3's 10,000 hold over 400 GiB."""

_DOWNLOAD_ATTEMPTS: Final = 3
"""A download fails after this many attempts in a row that have made no progress."""

_SERVERS_THAT_LIST_ALL: Final = ("AmazonS3", "SeaweedFS")
"""These list `NAME/` beside an object `NAME`. MinIO does not, and a proxy can conceal its name."""

_ARCHIVE_CLASSES: Final = ("GLACIER", "DEEP_ARCHIVE")

_ERROR_NUMBERS: Final = {
    "404": errno.ENOENT,
    "NoSuchKey": errno.ENOENT,
    "AccessDenied": errno.EACCES,
}
_SETTINGS_FILES: Final = {
    "AWS_SHARED_CREDENTIALS_FILE": "~/.aws/credentials",
    "AWS_CONFIG_FILE": "~/.aws/config",
}

_CLIENT_CONFIG: Final = botocore.config.Config(
    # Both limit the seconds without progress, not those of a transfer.
    connect_timeout=10,
    read_timeout=20,
    retries={"mode": "standard", "total_max_attempts": 3},
    # Many stores lack AWS's newer checksums, whereas all verify Content-MD5.
    request_checksum_calculation="when_required",
    response_checksum_validation="when_required",
)

_REASONS: Final = (
    (
        (exceptions.NoCredentialsError, exceptions.PartialCredentialsError),
        "there are no credentials for S3: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
    ),
    (
        exceptions.ConfigParseError,
        "AWS's credentials or config file cannot be parsed: save it as UTF-8 without a byte order"
        " mark, and begin it with a line such as [default]",
    ),
    (exceptions.ProfileNotFound, "AWS's credentials and config files lack the AWS_PROFILE"),
    (exceptions.SSLError, "TLS with the S3 endpoint failed: check AWS_CA_BUNDLE"),
    (exceptions.ConnectionError, "cannot connect to the S3 endpoint"),
    (exceptions.ReadTimeoutError, "the S3 endpoint does not respond"),
    (exceptions.ConnectionClosedError, "the S3 endpoint closed the connection"),
    (ValueError, "AWS_ENDPOINT_URL or another AWS_* variable is invalid"),
)


@contextlib.contextmanager
def _as_os_error(url: str) -> Iterator[None]:
    """Replaces the errors of library and server, whose texts can quote keys, tokens and URLs."""
    try:
        yield
    except exceptions.ClientError as error:
        code = str(error.response.get("Error", {}).get("Code"))
        if code == "InvalidObjectState":
            reason = f"S3 responded with {code}: retrieve the object from its archive first"
            raise Archived(errno.EIO, reason, url) from None
        number = _ERROR_NUMBERS.get(code, errno.EIO)
        shown = code if re.fullmatch(r"[A-Za-z0-9.]{1,64}", code) else "an error"
        raise OSError(number, _with_likely_cause(f"S3 responded with {shown}"), url) from None
    except Exception as error:
        reasons = (reason for kinds, reason in _REASONS if isinstance(error, kinds))
        reason = next(reasons, f"the S3 request failed with {type(error).__name__}")
        raise OSError(errno.EIO, _with_likely_cause(reason), url) from None


def _with_likely_cause(reason: str) -> str:
    """Adds the name of an AWS variable that has an invisible character, which botocore keeps."""
    for name, value in sorted(os.environ.items()):
        visible = name.strip(INVISIBLE)
        character = describe_invisible(name) or describe_invisible(value)
        if character and visible.startswith("AWS_"):
            return f"{reason}; {visible} has {character}"
    return reason


def _read_settings_files() -> Iterator[bytes]:
    for variable, default in _SETTINGS_FILES.items():
        path = os.path.expanduser(os.environ.get(variable, default))
        with contextlib.suppress(OSError):
            yield Path(path).read_bytes()


def _new_client() -> Any:
    session = botocore.session.Session()
    # botocore reads only AWS_DEFAULT_REGION. The session passes the region on to STS too.
    if region := os.environ.get("AWS_REGION"):
        session.set_config_variable("region", region)
    if session.get_credentials() is None:
        # A client would never look again, although a metadata service may only be late.
        raise exceptions.NoCredentialsError
    return session.create_client("s3", config=_CLIENT_CONFIG)


class Bucket:
    """Implements `Location`."""

    def __init__(self, bucket: str, prefix: str) -> None:
        self._bucket = bucket
        self._prefix = "".join(f"{folder}/" for folder in prefix.split("/") if folder)
        self._lock = threading.Lock()
        self._cached: tuple[list[bytes], Any] | None = None

    @property
    def _client(self) -> Any:
        """Returns the S3 client, which is replaced whenever its settings files change.

        botocore reads its files only once, so rotated credentials need a new client.
        """
        with self._lock:
            settings = list(_read_settings_files())
            if self._cached is None or self._cached[0] != settings:
                self._cached = (settings, _new_client())
            return self._cached[1]

    def call(self, operation: str, name: str, **arguments: object) -> Any:
        """Sends a request about one file. Raises OSError."""
        with _as_os_error(self.path(name)):
            send = getattr(self._client, operation)
            return send(Bucket=self._bucket, Key=self._prefix + name, **arguments)

    def path(self, name: str = "") -> str:
        return f"s3://{self._bucket}/{self._prefix}{name}"

    def files(self, prefix: str = "", after: str = "") -> Iterator[StoredFile]:
        start = {"StartAfter": self._prefix + after} if after else {}
        with _as_os_error(self.path()):
            for page in self._client.get_paginator("list_objects_v2").paginate(
                Bucket=self._bucket, Prefix=self._prefix + prefix, Delimiter="/", **start
            ):
                for item in page.get("Contents", ()):
                    if name := item["Key"].removeprefix(self._prefix):
                        yield StoredFile(
                            name,
                            item["Size"],
                            _modified_ns(item),
                            item.get("ETag", ""),
                            item.get("StorageClass") in _ARCHIVE_CLASSES,
                        )

    def stat(self, name: str) -> StoredFile | None:
        # A response to HEAD would not say why it failed, and some stores answer it for a prefix.
        first = next(self.files(name), None)
        return first if first and first.name == name else None

    def may_hide_location(self, name: str) -> bool:
        headers = self.call("head_object", name)["ResponseMetadata"]["HTTPHeaders"]
        return not headers.get("server", "").startswith(_SERVERS_THAT_LIST_ALL)

    def open(self, name: str) -> BinaryIO:
        return as_file(self._download(name))

    def _download(self, name: str) -> Iterator[bytes]:
        """Resumes after a broken connection, unless the object has been replaced meanwhile."""
        received = 0
        failures = 0
        rest: dict[str, str] = {}
        while True:
            response = self.call("get_object", name, **rest)
            try:
                with _as_os_error(self.path(name)), contextlib.closing(response["Body"]) as body:
                    for block in blocks(body):
                        received += len(block)
                        failures = 0
                        yield block
                return
            except OSError:
                failures += 1
                if failures == _DOWNLOAD_ATTEMPTS:
                    raise
            if received:
                rest = {"Range": f"bytes={received}-", "IfMatch": response.get("ETag", "*")}

    def create(self, name: str) -> ObjectUpload:
        return ObjectUpload(self, name)

    def delete(self, names: Iterable[str]) -> None:
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                self.call("delete_object", name)

    def discard_unfinished(self, prefix: str) -> None:
        own = self._prefix + prefix
        # MinIO takes a prefix for a whole key, and lists other uploads only without any.
        for listed in (own, ""):
            # A policy that forbids this must not prevent backups.
            with contextlib.suppress(OSError), _as_os_error(self.path()):
                listing = self._client.list_multipart_uploads(Bucket=self._bucket, Prefix=listed)
                for upload in listing.get("Uploads", ()):
                    if upload["Key"].startswith(own):
                        name = upload["Key"].removeprefix(self._prefix)
                        self.call("abort_multipart_upload", name, UploadId=upload["UploadId"])


class ObjectUpload:
    """Implements `Upload` with one part in memory. A small file takes a single request."""

    def __init__(self, bucket: Bucket, name: str) -> None:
        self._bucket = bucket
        self._name = name
        self._buffer = bytearray()
        self._upload_id = ""
        self._metadata = {"upload": secure_rng.randbytes(16).hex()}
        """Tells this upload's object from an earlier one with the same name."""
        self._parts: list[dict[str, object]] = []

    def write(self, data: bytes) -> None:
        self._buffer += data
        while len(self._buffer) > (size := _part_bytes(len(self._parts))):
            self._send_part(size)

    def publish(self) -> None:
        if not self._upload_id:
            self._bucket.call("put_object", self._name, **self._take(len(self._buffer)))
            return
        self._send_part(len(self._buffer))
        try:
            self._call("complete_multipart_upload", MultipartUpload={"Parts": self._parts})
        except OSError:
            # If only the response was lost, the repeated request has found no such upload.
            if not self._is_published():
                raise
        self._upload_id = ""

    def _is_published(self) -> bool:
        with contextlib.suppress(OSError):
            found = self._bucket.call("head_object", self._name).get("Metadata", {})
            return self._metadata["upload"] in found.values()
        return False

    def close(self) -> None:
        self._buffer.clear()
        if self._upload_id:
            with contextlib.suppress(OSError):  # `discard_unfinished` aborts it then.
                self._call("abort_multipart_upload")

    def _send_part(self, size: int) -> None:
        if not self._upload_id:
            created = self._bucket.call(
                "create_multipart_upload", self._name, Metadata=self._metadata
            )
            self._upload_id = created["UploadId"]
        number = len(self._parts) + 1
        response = self._call("upload_part", PartNumber=number, **self._take(size))
        self._parts.append({"PartNumber": number, "ETag": response["ETag"]})

    def _take(self, size: int) -> dict[str, object]:
        """Removes `size` bytes from the buffer, and returns them as arguments of a request."""
        body = bytes(memoryview(self._buffer)[:size])
        del self._buffer[:size]
        digest = hashlib.md5(body, usedforsecurity=False).digest()
        return {"Body": body, "ContentMD5": base64.b64encode(digest).decode()}

    def _call(self, operation: str, **arguments: object) -> Any:
        return self._bucket.call(operation, self._name, UploadId=self._upload_id, **arguments)


def _part_bytes(parts_before: int) -> int:
    return PART_BYTES * (1 + max(0, parts_before - _EQUAL_PARTS) // _PARTS_PER_SIZE)


def _modified_ns(item: Any) -> int:
    return int(item["LastModified"].timestamp()) * NANOSECONDS_PER_SECOND
