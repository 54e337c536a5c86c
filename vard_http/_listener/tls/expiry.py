"""Tracks when the certificates in use expire, and warns in the log."""

from collections.abc import Mapping
from typing import Final

from vard_http._config.model import TlsSettings
from vard_http._dial.validity import (
    EXPIRY_WARNING_SECONDS,
    Validity,
    first_to_expire,
    format_date,
)
from vard_http._listener.tls.contexts import read_file
from vard_http._util import clocks
from vard_http._util.logger import Logger

log = Logger("tls")

_DAY_SECONDS: Final = 86_400
_RENEW: Final = "renew it and replace the file, which needs no restart"


def read_validities(settings: TlsSettings) -> dict[str, Validity]:
    """Maps each file to its certificate that expires first. Raises OSError."""
    if settings.unverified:
        return {}  # Nobody checks the dates of auto-TLS.
    paths = filter(None, (settings.cert_file, settings.client_cert_file, settings.trusted_ca_file))
    found = {
        path: first_to_expire(read_file(path), is_bundle=path == settings.trusted_ca_file)
        for path in paths
    }
    return {path: validity for path, validity in found.items() if validity}


class ExpiryLog:
    """Logs each problem when it appears, and then once a day."""

    def __init__(self) -> None:
        self._logged: set[tuple[str, Validity, str]] = set()
        self._day = 0.0

    def check(self, validities: Mapping[str, Validity]) -> None:
        today = clocks.time() // _DAY_SECONDS
        if today != self._day:
            self._day = today
            self._logged.clear()
        for path, validity in validities.items():
            problem = validity.problem()
            seconds = validity.remaining_seconds()
            is_due = problem or seconds < EXPIRY_WARNING_SECONDS
            if not is_due or (path, validity, problem) in self._logged:
                continue
            self._logged.add((path, validity, problem))
            if problem:
                remedy = _RENEW if seconds < 0 else "check the clock"
                message = f"certificate {problem}, so new connections that need it fail; {remedy}"
                log.error(message, path=path, subject=validity.subject)
            else:
                when = f"in {seconds / _DAY_SECONDS:.1f} days, on {format_date(validity.not_after)}"
                message = f"certificate expires {when}; {_RENEW}"
                log.warning(message, path=path, subject=validity.subject)
