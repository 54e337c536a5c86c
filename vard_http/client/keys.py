"""Builds the calls for /v2/keys. Each call holds a request and a response parser.

Both v2 clients expose these functions as methods with the same names.
"""

from vard_http.client.model import Result, read_result
from vard_http.client.requests import Call, Request, form_request, get_request, key_path, with_query

Value = str | int | float
"""A number is stored as its string form, and a bool as `true` or `false`."""


def get(
    key: str, *, recursive: bool = False, sorted: bool = False, quorum: bool = True
) -> Call[Result]:
    """Returns a file's value or a directory's children; `recursive` returns the whole subtree.

    The read is linearizable. With `quorum=False`, one member serves it locally, even one that is
    cut off from the others, and the result may be old. `sorted` sorts every level by key. Raises
    KeyNotFound, NotDirectory, Unauthorized and ClusterUnavailable.
    """
    flags = {"recursive": recursive, "sorted": sorted, "quorum": quorum}
    query = {name: True for name, given in flags.items() if given}
    return Call(get_request(key_path(key), query), read_result, optional_quorum=quorum)


def set(
    key: str,
    value: Value | None,
    *,
    ttl: int | None = None,
    prev_value: Value | None = None,
    prev_index: int | None = None,
    prev_exist: bool | None = None,
    refresh: bool = False,
) -> Call[Result]:
    """Writes a file, and creates its parent directories as needed.

    `prev_value` and `prev_index` (a `modified_index`) make it a compare-and-swap. `prev_exist=True`
    only updates, and `prev_exist=False` only creates. `ttl` is in seconds; without it an earlier
    TTL is removed. `refresh` sets a new `ttl` without changing the value or notifying watchers, and
    needs `value=None`.

    Raises KeyNotFound, CompareFailed, NotFile, NotDirectory, NodeExists, RootReadOnly and
    Unauthorized. Raises OutcomeUnknown if the write may have been applied, and ClusterUnavailable
    if it was not. Raises ValueError for arguments that the server would misread, and TypeError for
    values such as bytes and lists.
    """
    _check_text(value, prev_value)
    if refresh and (value or ttl is None):
        raise ValueError("refresh needs a ttl, and value=None")
    _check_options(ttl, prev_value, prev_index)
    if value is None:
        value = ""
    form = {
        "value": None if refresh else value,
        "ttl": ttl,
        "prevValue": prev_value,
        "prevIndex": prev_index,
        "prevExist": prev_exist,
        "refresh": True if refresh else None,
    }
    return Call(form_request("PUT", key_path(key), form), read_result)


def refresh(key: str, *, ttl: int, prev_exist: bool | None = True) -> Call[Result]:
    """Sets a new TTL on a file or directory, without changing its value or notifying watchers.

    Raises the same errors as `set`.
    """
    return set(key, None, ttl=ttl, prev_exist=prev_exist, refresh=True)


def make_directory(
    key: str, *, ttl: int | None = None, prev_exist: bool | None = None
) -> Call[Result]:
    """Creates a directory. With `prev_exist=True` it sets or removes an existing directory's TTL.

    Without `prev_exist` it replaces a file of that name, and raises NotFile for a directory. With
    `prev_exist=False` it raises NodeExists for either. It also raises the errors of `set`.
    """
    _check_options(ttl)
    form = {"dir": True, "ttl": ttl, "prevExist": prev_exist}
    return Call(form_request("PUT", key_path(key), form), read_result)


def create_in_order(key: str, value: Value, *, ttl: int | None = None) -> Call[Result]:
    """Creates a file in the directory `key`, with a name that sorts after all earlier ones.

    The name is the event's index, padded to 20 digits, and is returned in `node.key`. Raises the
    same errors as `set`.
    """
    _check_text(value)
    _check_options(ttl)
    return Call(form_request("POST", key_path(key), {"value": value, "ttl": ttl}), read_result)


def delete(
    key: str,
    *,
    recursive: bool = False,
    dir: bool = False,
    prev_value: Value | None = None,
    prev_index: int | None = None,
) -> Call[Result]:
    """Deletes a file, an empty directory (`dir`) or a whole subtree (`recursive`).

    `prev_value` and `prev_index` make it a compare-and-delete of a file. Raises KeyNotFound,
    CompareFailed, NotFile, DirectoryNotEmpty, RootReadOnly, Unauthorized, OutcomeUnknown and
    ClusterUnavailable.
    """
    _check_options(None, prev_value, prev_index)
    flags = {"recursive": recursive or None, "dir": dir or None}
    query = {**flags, "prevValue": prev_value, "prevIndex": prev_index}
    return Call(Request("DELETE", with_query(key_path(key), query)), read_result)


def _check_text(*values: object) -> None:
    """Raises TypeError for a value that would be stored as its repr, such as a dict or bytes.

    Objects that define `__str__`, such as a Decimal, a Path or a UUID, are accepted.
    """
    for value in values:
        if value is None or isinstance(value, Value):
            continue
        if isinstance(value, bytes | bytearray) or type(value).__str__ is object.__str__:
            raise TypeError(
                f"a value must be a string, not {type(value).__name__}; json.dumps makes one"
            )


def _check_options(
    ttl: int | None, prev_value: Value | None = None, prev_index: int | None = None
) -> None:
    if ttl is not None and ttl < 0:
        raise ValueError(f"ttl is in whole seconds, 0 or more: {ttl!r}")
    if prev_value == "":
        raise ValueError("etcd cannot compare with an empty value; use prev_index")
    if prev_index is not None and prev_index < 1:
        raise ValueError(f"prev_index is a modified_index, 1 or more: {prev_index!r}")
