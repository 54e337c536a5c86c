import os
from unittest.mock import Mock

from vard_http._standby import scratch


def test_a_file_grows_and_shrinks_in_synced_steps(tmp_path, monkeypatch):
    sizes = []
    monkeypatch.setattr(scratch, "fsync", lambda file: sizes.append(os.fstat(file).st_size))
    monkeypatch.setattr(scratch, "require_space", Mock())
    monkeypatch.setattr(scratch, "SHRINK_BYTES", 10)
    replica = Mock(settings=Mock(data_dir=tmp_path))
    file = scratch.temporary_file(replica)
    for _ in range(2):
        scratch.append_to(file, replica, bytes(16))
    scratch.discard(file)
    assert sizes == [16, 32, 30, 20, 10]
    assert file.closed
