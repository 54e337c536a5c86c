"""Stands in for botocore's client, with the objects as files below a directory."""

import base64
import hashlib
import io
from datetime import UTC, datetime
from itertools import count

from botocore.exceptions import ClientError, ConnectionClosedError

from vard_http._backup.locations import s3

BUCKET = "backups"

_PART_BYTES = 1500
_KEYS_PER_PAGE = 3
_READ_BYTES = 700


def install(patch, directory, rng, now):
    """Returns the client, which all buckets then use."""
    client = _Client(directory, rng, now)
    patch.setattr(s3, "_new_client", lambda: client)
    patch.setattr(s3, "_read_settings_files", tuple)
    patch.setattr(s3, "PART_BYTES", _PART_BYTES)
    return client


def _error(code):
    return ClientError({"Error": {"Code": code}}, "request")


def _etag(content):
    return base64.b64encode(hashlib.md5(content, usedforsecurity=False).digest()).decode()


class _Body(io.BytesIO):
    """Its connection may break, but only after some progress."""

    def __init__(self, content, rng):
        super().__init__(content)
        self._rng = rng

    def read(self, size):
        if 0 < self.tell() < len(self.getvalue()) and self._rng.random() < 0.5:
            raise ConnectionClosedError(endpoint_url=BUCKET)
        return super().read(min(size, _READ_BYTES))


class _Client:
    """Its methods take S3's parameters. An object's time says nothing about its content."""

    def __init__(self, directory, rng, now):
        self.archived = set()
        """The names of the objects that are in Glacier."""
        self.on_upload = None
        """Is called with the path of each new object."""
        self.listing_delay_seconds = 0
        self._now = now
        self._listed_from = {}
        self._directory = directory
        self._rng = rng
        self._uploads = {}
        self._metadata = {}
        """Has the metadata of each upload by its ID, and of each completed one by its key."""
        self._numbers = count(1)

    def get_paginator(self, operation):
        return self

    def paginate(self, **request):
        prefix = request["Prefix"]
        folder = self._directory / prefix.rpartition("/")[0]
        paths = sorted(path for path in folder.glob("*") if self._is_listed(path))
        keys = (path.relative_to(self._directory).as_posix() for path in paths)
        after = request.get("StartAfter", "")
        items = [self._item(key) for key in keys if key.startswith(prefix) and key > after]
        for start in range(0, len(items), _KEYS_PER_PAGE):
            yield {"Contents": items[start : start + _KEYS_PER_PAGE]}

    def _is_listed(self, path):
        return path.is_file() and self._now() >= self._listed_from.get(path, 0)

    def _item(self, key):
        path = self._directory / key
        content = path.read_bytes()
        return {
            "Key": key,
            "Size": len(content),
            "ETag": _etag(content),
            "LastModified": datetime.fromtimestamp(0, UTC),
            "StorageClass": "GLACIER" if path.name in self.archived else "STANDARD",
        }

    def head_object(self, **request):
        metadata = self._metadata.get(request["Key"], {})
        return {"ResponseMetadata": {"HTTPHeaders": {"server": "MinIO"}}, "Metadata": metadata}

    def get_object(self, **request):
        path = self._directory / request["Key"]
        if not path.is_file():
            raise _error("NoSuchKey")
        if path.name in self.archived:
            raise _error("InvalidObjectState")
        content = path.read_bytes()
        if request.get("IfMatch") not in (None, _etag(content)):
            raise _error("PreconditionFailed")
        start = int(request.get("Range", "bytes=0-").removeprefix("bytes=").removesuffix("-"))
        return {"Body": _Body(content[start:], self._rng), "ETag": _etag(content)}

    def put_object(self, **request):
        self._store(request["Key"], _verified_body(request))

    def _store(self, key, content):
        path = self._directory / key
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)
        self._listed_from[path] = self._now() + self.listing_delay_seconds
        if self.on_upload:
            self.on_upload(path)

    def delete_object(self, **request):
        (self._directory / request["Key"]).unlink(missing_ok=True)

    def create_multipart_upload(self, **request):
        upload = str(next(self._numbers))
        self._uploads[upload] = (request["Key"], {})
        self._metadata[upload] = request["Metadata"]
        return {"UploadId": upload}

    def _parts_of(self, request):
        if request["UploadId"] not in self._uploads:
            raise _error("NoSuchUpload")
        _, parts = self._uploads[request["UploadId"]]
        return parts

    def upload_part(self, **request):
        self._parts_of(request)[request["PartNumber"]] = body = _verified_body(request)
        return {"ETag": _etag(body)}

    def complete_multipart_upload(self, **request):
        parts = self._parts_of(request)
        numbers = [each["PartNumber"] for each in request["MultipartUpload"]["Parts"]]
        if not numbers or min(numbers) < 1:
            raise _error("InvalidPart")
        self._store(request["Key"], b"".join(parts[number] for number in numbers))
        del self._uploads[request["UploadId"]]
        self._metadata[request["Key"]] = self._metadata.pop(request["UploadId"])
        if self._rng.random() < 0.5:  # The response is lost, and botocore repeats the request.
            raise _error("NoSuchUpload")

    def abort_multipart_upload(self, **request):
        self._uploads.pop(request["UploadId"], None)

    def list_multipart_uploads(self, **request):
        uploads = [{"Key": key, "UploadId": id} for id, (key, _) in self._uploads.items()]
        return {"Uploads": [each for each in uploads if each["Key"].startswith(request["Prefix"])]}


def _verified_body(request):
    if request["ContentMD5"] != _etag(request["Body"]):
        raise _error("BadDigest")
    return request["Body"]
