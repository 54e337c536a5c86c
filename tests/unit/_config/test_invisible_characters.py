"""Checks settings as Windows editors save them."""

import pytest

from vard_http._config import ConfigError, load, table


def test_a_carriage_return_is_named_in_every_variable_without_its_value():
    for name, setting in table.VARIABLE_SETTINGS.items():
        if name in table.FILE_SETTINGS and not name.endswith(("-dir", "feature-gates")):
            variable = f"ETCD_{setting.variable_suffix}"
            with pytest.raises(ConfigError, match=f"{variable} has a carriage return") as error:
                load([], {variable: "hunter2\r"})
            assert "hunter2" not in str(error.value)


@pytest.mark.parametrize(
    ("flags", "environ", "cause"),
    [
        ([], {"ETCD_DATA_DIR": "data\r"}, "carriage return.*rename it"),
        ([], {"ETCD_DATA_DIR": "data "}, "white space"),
        ([], {"\N{BYTE ORDER MARK}ETCD_DATA_DIR": "data"}, "byte order mark"),
        ([], {"ETCD_CONFIG_FILE": "etcd.yaml\r"}, "carriage return"),
        (["--data-dir=data\r"], {}, "carriage return"),
    ],
)
def test_no_other_directory_is_used_silently(flags, environ, cause):
    with pytest.raises(ConfigError, match=cause):
        load(flags, environ)
