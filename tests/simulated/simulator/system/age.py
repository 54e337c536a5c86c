"""Stands in for pyrage's cipher, whose own randomness would keep a seed from repeating."""

import hashlib

import pyrage

from vard_http._backup.locations.encryption import MAGIC

_KEY = pyrage.x25519.Identity.generate()  # The cipher ignores it, so it changes no run.
IDENTITY = str(_KEY)
RECIPIENT = str(_KEY.to_public())

_READ_BYTES = 1000
_DIGEST_BYTES = hashlib.sha256().digest_size
_INVERTED = bytes(range(255, -1, -1))


def install(patch):
    patch.setattr(pyrage, "encrypt_io", _encrypt)
    patch.setattr(pyrage, "decrypt_io", _decrypt)


def _read_all(reader):
    return b"".join(iter(lambda: reader.read(_READ_BYTES), b""))


def _encrypt(reader, writer, recipients):
    writer.write(MAGIC)
    plain = _read_all(reader)
    writer.write(plain.translate(_INVERTED) + hashlib.sha256(plain).digest())


def _decrypt(reader, writer, identities):
    data = _read_all(reader)
    plain = data[len(MAGIC) : -_DIGEST_BYTES].translate(_INVERTED)
    if hashlib.sha256(plain).digest() != data[-_DIGEST_BYTES:]:
        raise pyrage.DecryptError("decryption error")
    writer.write(plain)
