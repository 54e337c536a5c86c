"""Says where the manual treats the problems that each check finds."""

from typing import Final

_SECTIONS: Final = {
    "health": "a-member-is-down",
    "quorum": "no-leader-or-no-quorum",
    "leader": "no-leader-or-no-quorum",
    "term": "frequent-elections",
    "lag": "a-member-lags",
    "peers": "members-cannot-reach-each-other",
    "data": "members-whose-data-differ",
    "members": "wrong-members-or-urls",
    "urls": "wrong-members-or-urls",
    "version": "versions-differ",
    "settings": "settings-differ",
    "requests": "requests-are-slow-or-fail",
    "clients": "a-client-has-reached-its-share",
    "clock": "clocks-differ",
    "disk": "a-slow-disk",
    "space": "out-of-space",
    "files": "memory-or-open-files-run-out",
    "tls": "certificate-errors",
    "backup": "backups-fail",
    "standby": "a-standby-does-not-follow",
}


def runbook(check: str) -> str:
    """Returns a path in the source tree, because the manual has no fixed URL."""
    return f"docs/guides/troubleshooting.md#{_SECTIONS[check]}"
