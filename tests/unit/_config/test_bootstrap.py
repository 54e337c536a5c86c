"""Checks that a new member must be in its initial cluster (v2 contract 16.3)."""

import pytest

from vard_http._config import ConfigError, check_bootstrap, load


@pytest.mark.parametrize(
    "argv",
    [
        [],
        ["--name=n1"],
        ["--discovery=http://d/x"],
        [
            "--initial-advertise-peer-urls=http://b:1,http://a:1",
            "--initial-cluster=default=http://a:1,x=http://x:1,default=http://b:1",
        ],
        [
            "--initial-cluster-state=existing",
            "--initial-advertise-peer-urls=http://other:1",
        ],
    ],
)
def test_listed_member_may_start(argv: list[str]) -> None:
    check_bootstrap(load(argv, {}))


@pytest.mark.parametrize(
    ("argv", "message"),
    [
        (
            ["--name=other", "--initial-cluster=a=http://a:1"],
            'couldn\'t find local name "other" in the initial cluster configuration',
        ),
        (["--name="], 'couldn\'t find local name "" in the initial cluster configuration'),
        (
            ["--initial-cluster=default=http://localhost:2381"],
            "--initial-cluster has default=http://localhost:2381, but"
            " --initial-advertise-peer-urls is http://localhost:2380: both must name the same",
        ),
        (
            [
                "--initial-advertise-peer-urls=http://a:1,http://b:1",
                "--initial-cluster=default=http://a:1",
            ],
            "--initial-cluster has default=http://a:1, but",
        ),
        (
            ["--initial-cluster=" + ",".join(["default=http://localhost:2380"] * 2)],
            "--initial-cluster has default=http://localhost:2380,default=http://localhost:2380,",
        ),
        (
            ["--initial-cluster=default=http://localhost:2380,b=http://localhost:2380"],
            "initial cluster b=http://localhost:2380,default=http://localhost:2380"
            " has duplicate url",
        ),
        (
            ["--initial-cluster-state=existing", "--discovery=http://d/x"],
            "discovery URL should not be set when joining existing initial cluster",
        ),
    ],
)
def test_inconsistent_initial_cluster_is_rejected(argv: list[str], message: str) -> None:
    config = load(argv, {})
    with pytest.raises(ConfigError) as caught:
        check_bootstrap(config)
    assert str(caught.value).startswith(message)
    assert caught.value.exit_code == 1


def test_urls_are_compared_after_resolving_host_names() -> None:
    config = load(
        [
            "--initial-advertise-peer-urls=http://node1:2380",
            "--initial-cluster=default=http://10.0.0.1:2380",
        ],
        {},
    )
    with pytest.raises(ConfigError):
        check_bootstrap(config)
    check_bootstrap(config, lambda address: address.replace("node1", "10.0.0.1"))
