"""The memory for keys leaves room for the peak that docs/internals/quota.md has measured."""

import pytest

from vard_http._util.memory_limit import MemoryLimit

MIB = 1 << 20


@pytest.mark.parametrize("idle_mib", [40, 76, 100])
@pytest.mark.parametrize("limit_mib", [256, 300, 384, 512, 768, 1024, 2048, 8192, 1 << 20])
def test_a_follower_that_lags_survives_the_deletion_of_all_keys(limit_mib, idle_mib):
    limit = MemoryLimit(limit_mib * MIB, idle_bytes=idle_mib * MIB)
    assert 1.3 * limit.for_keys() + (idle_mib + 25) * MIB <= limit.limit_bytes
