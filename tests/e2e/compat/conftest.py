"""Makes pytest explain failed assertions in the shared python-etcd tests."""

import pytest

pytest.register_assert_rewrite("tests.e2e.compat.python_etcd_scenarios")
