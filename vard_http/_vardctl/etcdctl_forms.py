"""Names our form of the commands of etcdctl's v3 client.

They are not aliases, because they would then run on v2, which is the default here.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Final

_EQUIVALENTS: Final = {
    "endpoint": "vardctl status",
    "endpoint health": "vardctl cluster-health",
    "endpoint hashkv": "etcdctl endpoint hashkv",
    "snapshot": "vardctl backup FILE",
    "snapshot restore": "vard-http restore FILE",
    "snapshot status": "vard-http inspect FILE",
    "compaction": "vardctl compact",
    "make-mirror": "vard-http import --from URL --to URL",
    "move-leader": "etcdctl move-leader ID",
    "txn": "etcdctl txn",
    "version": "vardctl --version",
    "user delete": "vardctl user remove --v3 USER",
    "user grant-role": "vardctl user grant --v3 USER --roles ROLE",
    "user revoke-role": "vardctl user revoke --v3 USER --roles ROLE",
    "role delete": "vardctl role remove --v3 ROLE",
    "role grant-permission": "vardctl role grant --v3 ROLE --path KEY --readwrite",
    "role revoke-permission": "vardctl role revoke --v3 ROLE --path KEY --readwrite",
}

_WITHOUT_JSON: Final = {
    "tree": "vardctl ls -r --json",
    **{
        name: f"vardctl --json {name} ..."
        for name in ("member", "user", "role", "auth", "why", "cluster-health", "diff")
    },
}


def equivalent_of(words: Sequence[str]) -> str | None:
    return _look_up(_EQUIVALENTS, words)


def json_alternative(options: Sequence[str], words: Sequence[str]) -> str | None:
    """Returns what to run instead, if `options` have `-o json` and the command lacks that."""
    wants_json = re.search("-(o|w|output|write-out)=json", "=".join(options))
    return _look_up(_WITHOUT_JSON, words) if wants_json else None


def _look_up(table: Mapping[str, str], words: Sequence[str]) -> str | None:
    names = [word for word in words if not word.startswith("-")]
    return table.get(" ".join(names[:2])) or table.get(" ".join(names[:1]))
