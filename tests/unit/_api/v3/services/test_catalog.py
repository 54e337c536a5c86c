"""Properties of all declared RPCs. test_authorization.py tries their permissions."""

from vard_http._api.v3.services.catalog import PATHS, RPCS


def test_only_the_rpcs_that_etcds_gateway_lacks_have_no_json_path():
    assert RPCS.keys() - PATHS.values() == {
        "etcdserverpb.KV/RangeStream",
        "grpc.health.v1.Health/Check",
        "grpc.health.v1.Health/List",
        "grpc.health.v1.Health/Watch",
    }


def test_no_two_rpcs_share_a_json_path():
    declared = [path for rpc in RPCS.values() for path in (rpc.json, rpc.json_alias) if path]
    assert sorted(declared) == sorted(PATHS)
