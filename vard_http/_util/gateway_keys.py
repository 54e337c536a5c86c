"""Names the v3 keys in which a v2 gateway keeps its own state, as suffixes of its prefix.

`_api/v2_gateway/layout.py` describes them. The v3 API knows them too: a gateway cannot start or
refresh a key without writing them, so they are not rejected as new keys when memory is full.
"""

from typing import Final

LAST_ACTION_KEY: Final = b"//last"
IN_ORDER_NAME_KEY: Final = b"//name"
SYNC_KEY: Final = b"//sync"

OWN_KEYS: Final = (LAST_ACTION_KEY, IN_ORDER_NAME_KEY, SYNC_KEY)
