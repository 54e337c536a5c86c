"""Damage that no listing shows is found when the file is read again."""

from vard_http._backup.errors import TransferError
from vard_http._backup.locations.local import LocalDirectory
from vard_http._backup.scheduled.verifier import REREAD_SECONDS, Integrity, Verifier


def read(source):
    with source.open("a.backup") as file:
        if file.read() != b"intact":
            raise TransferError("its checksum does not match")


def test_damage_from_before_the_first_listing_is_found_within_a_day(tmp_path):
    now = 0
    location = LocalDirectory(tmp_path)
    verifier = Verifier(location, lambda: now)
    (tmp_path / "a.backup").write_bytes(b"broken")
    verifier.record_stored("a.backup", len(b"intact"))

    now = REREAD_SECONDS

    assert verifier.check(location.stat("a.backup"), read, thorough=True) is Integrity.DAMAGED
