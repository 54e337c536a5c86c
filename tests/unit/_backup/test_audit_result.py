"""A member has no key, so it can vouch only for the encrypted files that it has followed."""

from types import SimpleNamespace

import pytest

from vard_http._backup.continuous.audit import AuditResult

RECORDED_NS = 20


@pytest.mark.parametrize("is_encrypted", [False, True])
@pytest.mark.parametrize("time_ns", [RECORDED_NS - 1, RECORDED_NS, RECORDED_NS + 1])
def test_only_an_older_encrypted_full_backup_gives_no_age(time_ns, is_encrypted):
    full = SimpleNamespace(index=5, time_ns=time_ns, is_encrypted=is_encrypted)
    progress = SimpleNamespace(index=5, full_time_ns=RECORDED_NS)
    result = AuditResult(progress, [full], [full], finished_at=0)
    assert result.is_restorable == (not is_encrypted or time_ns >= RECORDED_NS)
