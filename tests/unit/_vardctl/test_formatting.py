"""Tables are aligned on a terminal."""

from vard_http._vardctl.output.formatting import format_table


def test_wide_and_combining_characters_keep_the_columns_aligned():
    rows = [("/設定", "1"), ("/cafe\u0301", "2"), ("/a", "3")]
    assert format_table(("KEY", "SIZE"), rows).splitlines() == [
        "KEY    SIZE",
        "/設定  1",
        "/cafe\u0301  2",
        "/a     3",
    ]
