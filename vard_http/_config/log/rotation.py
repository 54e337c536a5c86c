"""Parses the value of --log-rotation-config-json."""

import json

import msgspec


class LogRotation(msgspec.Struct, frozen=True):
    """Holds the rules for rotating the log file. A limit of 0 on age or count means none."""

    max_size_mib: int = msgspec.field(default=100, name="maxsize")
    max_age_days: int = msgspec.field(default=0, name="maxage")
    max_backups: int = msgspec.field(default=0, name="maxbackups")
    local_time: bool = msgspec.field(default=False, name="localtime")
    compress: bool = False


def parse_log_rotation(text: str) -> LogRotation:
    """Parses a JSON object as Go does: keys ignore case, and null or a size of 0 is the default.

    Raises ValueError with etcd's message.
    """
    try:
        members = json.loads(text or "{}")
    except (ValueError, RecursionError) as error:
        raise ValueError(f"improperly formatted log rotation config: {error}") from None
    if isinstance(members, dict):
        members = {key.lower(): value for key, value in members.items() if value is not None}
    try:
        rotation = msgspec.convert(members, LogRotation)
    except msgspec.ValidationError as error:
        raise ValueError(f"invalid log rotation config: {error}") from None
    if min(rotation.max_size_mib, rotation.max_age_days, rotation.max_backups) < 0:
        raise ValueError("invalid log rotation config: a limit is negative")
    size = rotation.max_size_mib or LogRotation().max_size_mib
    return msgspec.structs.replace(rotation, max_size_mib=size)
