"""Encrypts and decrypts streams in the age format, with pyrage."""

import contextlib
import os
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, BinaryIO, Final

from vard_http._backup.errors import DamagedFile, KeyNeeded, TransferError
from vard_http._backup.locations.streams import as_file, blocks
from vard_http._util import threads
from vard_http._util.invisible import INVISIBLE
from vard_http._util.user_text import decode_text

MAGIC: Final = b"age-encryption.org/v1\n"
SUFFIX: Final = ".age"

_POST_QUANTUM_RECIPIENT: Final = "age1pq1"
_UNSUPPORTED_IDENTITIES: Final = ("AGE-SECRET-KEY-PQ-1", "AGE-PLUGIN-")
_ONLY_X25519: Final = (
    "post-quantum keys and plugins are not supported; create an X25519 key with"
    " `age-keygen -pq=false -o FILE`"
)

Write = Callable[[bytes], object]


class Recipients:
    """Holds the public keys to which files are encrypted.

    Without any, files are written as they are.
    """

    def __init__(self, keys: Iterable[str] = ()) -> None:
        """Parses the public keys. Raises TransferError."""
        self._keys = [_parse_recipient(key) for key in keys]
        self.suffix = SUFFIX if self._keys else ""

    def encrypt(self, parts: Iterable[bytes], write: Write) -> None:
        if not self._keys:
            for part in parts:
                write(part)
            return
        import pyrage

        _Callbacks(as_file(parts), write).run(pyrage.encrypt_io, self._keys)


class Identities:
    """Holds the private keys in files that `age-keygen` has written."""

    def __init__(self, paths: Iterable[Path] = ()) -> None:
        """Reads the private keys in `paths`. Raises TransferError and OSError."""
        by_file = {path: _read_identities(path) for path in paths}
        self._keys = [key for keys in by_file.values() for key in keys]
        if by_file and not self._keys:
            raise TransferError(f"{next(iter(by_file))}: {_ONLY_X25519}")

    def __bool__(self) -> bool:
        return bool(self._keys)

    def decrypt(self, file: BinaryIO, name: str) -> Iterator[bytes]:
        """Yields the plaintext. Raises KeyNeeded, DamagedFile and the errors of `file`."""
        if not self._keys:
            raise KeyNeeded(f"{name} is encrypted; give its key with --identity FILE")
        # pyrage only pushes its output, so it runs in a thread. Closing the pipe ends that thread.
        read_end, write_end = os.pipe()
        with threads.ThreadPoolExecutor(1) as pool, open(read_end, "rb") as pipe:
            outcome = pool.submit(self._decrypt_into, write_end, file, name)
            yield from blocks(pipe)
            outcome.result()

    def _decrypt_into(self, descriptor: int, file: BinaryIO, name: str) -> None:
        import pyrage

        with open(descriptor, "wb") as pipe:
            callbacks = _Callbacks(file, pipe.write)
            try:
                callbacks.run(pyrage.decrypt_io, self._keys)
            except (pyrage.DecryptError, OSError) as error:
                if error is callbacks.error:
                    raise
                if "matching keys" in str(error):
                    raise KeyNeeded(f"no key in --identity can decrypt {name}") from None
                raise DamagedFile(f"{name} is damaged: it cannot be decrypted ({error})") from None


class _Callbacks:
    """Is pyrage's input and output, and keeps their errors, which pyrage rewrites or drops."""

    def __init__(self, source: BinaryIO, write: Write) -> None:
        self.error: BaseException | None = None
        self._source = source
        self._write = write

    def run(self, convert: Callable[[Any, Any, Any], None], keys: Sequence[object]) -> None:
        try:
            convert(self, self, keys)
        finally:
            if self.error is not None:
                raise self.error from None

    def read(self, size: int) -> bytes:
        """Reads from the source. After an error, it keeps that and ends the input."""
        try:
            return b"" if self.error else self._source.read(size)
        except BaseException as error:
            self.error = error
            return b""

    def write(self, data: bytes) -> int:
        try:
            if self.error is None:
                self._write(data)
        except BaseException as error:
            self.error = error
        return len(data)


def _parse_recipient(text: str) -> object:
    import pyrage

    if text.startswith(_POST_QUANTUM_RECIPIENT):
        raise TransferError(_ONLY_X25519)
    try:
        return pyrage.x25519.Recipient.from_str(text.strip(INVISIBLE).strip())
    except pyrage.RecipientError, UnicodeError:
        # The text may be the private key, so it is not repeated.
        raise TransferError(
            "a recipient must be a public key of age (age1...), as `age-keygen -y FILE` prints it"
        ) from None


def _read_identities(path: Path) -> list[object]:
    import pyrage

    try:
        text = decode_text(path.read_bytes(), path)
    except ValueError as error:
        raise TransferError(str(error)) from None
    lines = [line.strip(INVISIBLE).strip() for line in text.splitlines()]
    with contextlib.suppress(pyrage.IdentityError):
        if keys := [line for line in lines if line and not line.startswith("#")]:
            usable = (key for key in keys if not key.startswith(_UNSUPPORTED_IDENTITIES))
            return [pyrage.x25519.Identity.from_str(key) for key in usable]
    raise TransferError(f"{path} is not an identity file as `age-keygen` writes it, in UTF-8")
