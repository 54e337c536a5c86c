"""The limit that 0.7.0 set on the bcrypt cost of imported passwords."""

from collections.abc import Iterable
from typing import Final

from vard_http._member.statemachine.mvcc.log.apply import V3Applier
from vard_http._member.statemachine.v2.auth_model import ACCEPTED_BCRYPT_HASH

_MAX_COST: Final = 14


def is_importable_hash(password: bytes) -> bool:
    match = ACCEPTED_BCRYPT_HASH.fullmatch(password.decode("latin-1"))
    return match is not None and int(match[1]) <= _MAX_COST


def skipped_passwords_note(names: Iterable[str]) -> str:
    return (
        f"{', '.join(sorted(names))}: the password was not copied, as its bcrypt cost is above"
        f" {_MAX_COST}: `etcdctl user passwd` sets a new one"
    )


def remove_costly_hashes(applier: V3Applier) -> list[str]:
    """Clears the v3 password hashes above the limit. Returns notes for the operator."""
    names = set()
    for user in applier.store.auth.users.values():
        if user.password and not is_importable_hash(user.password):
            user.password = b""
            names.add(user.name)
    if not names:
        return []
    note = skipped_passwords_note(names)
    if "root" in names:
        note += "; for root `vard-http backup --data-dir DIR --reset-root FILE` does"
    return [note]
