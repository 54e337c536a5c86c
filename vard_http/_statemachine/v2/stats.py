"""The counters of /v2/stats/store (v2 contract 12.1)."""

from typing import Final

import msgspec

from vard_http._statemachine.v2 import errors, event

_UNREACHABLE: Final = frozenset({errors.KEY_NOT_FOUND, errors.NOT_A_DIRECTORY})

_COUNTERS: Final = {
    event.GET: ("gets", None),
    event.SET: ("sets", None),
    event.CREATE: ("create", None),
    event.UPDATE: ("update", _UNREACHABLE),
    event.DELETE: ("delete", _UNREACHABLE | {errors.NOT_A_FILE, errors.DIRECTORY_NOT_EMPTY}),
    event.COMPARE_AND_SWAP: (
        "compare_and_swap",
        _UNREACHABLE | {errors.COMPARE_FAILED, errors.NOT_A_FILE},
    ),
    event.COMPARE_AND_DELETE: ("compare_and_delete", _UNREACHABLE),
}
"""Maps each action to its counter prefix and the errors that count as failures (None: all).

Other errors count as successes, because etcd counts by an error variable that they do not set.
"""


class Stats(msgspec.Struct, rename="camel"):
    """Holds the counters in the order in which the response lists them."""

    gets_success: int = 0
    gets_fail: int = 0
    sets_success: int = 0
    sets_fail: int = 0
    delete_success: int = 0
    delete_fail: int = 0
    update_success: int = 0
    update_fail: int = 0
    create_success: int = 0
    create_fail: int = 0
    compare_and_swap_success: int = 0
    compare_and_swap_fail: int = 0
    compare_and_delete_success: int = 0
    compare_and_delete_fail: int = 0
    expire_count: int = 0
    watchers: int = 0

    def count_rejected(self, action: str, code: int) -> None:
        """Counts an operation that was rejected with the error `code`."""
        prefix, failure_codes = _COUNTERS[action]
        is_failure = failure_codes is None or code in failure_codes
        name = f"{prefix}_fail" if is_failure else f"{prefix}_success"
        setattr(self, name, getattr(self, name) + 1)
        if action == event.CREATE and code == errors.NOT_A_DIRECTORY:
            # etcd detects this error in a function that create shares with set.
            self.sets_fail += 1

    def to_json(self) -> bytes:
        """Returns the body of /v2/stats/store, which has no trailing newline."""
        return msgspec.json.encode(self)
