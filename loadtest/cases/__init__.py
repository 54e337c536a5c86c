"""What is measured. `GROUPS` lists the rows in the order of the report."""

from collections.abc import Iterable
from dataclasses import replace

from loadtest.case import Group, Row, Suite
from loadtest.cases import (
    backup,
    commands,
    distance,
    floods,
    json_gateway,
    large,
    locust_users,
    migration,
    neighbours,
    nodes,
    recovery,
    slow_disk,
    standby,
    startup,
    v2,
    v3,
)

GROUPS: tuple[Group, ...] = (
    *v3.GROUPS,
    *distance.GROUPS,
    *floods.GROUPS,
    *neighbours.GROUPS,
    *nodes.GROUPS,
    *backup.GROUPS,
    *large.GROUPS,
    *standby.GROUPS,
    *json_gateway.GROUPS,
    *v2.GROUPS,
    *slow_disk.GROUPS,
    *locust_users.GROUPS,
    *commands.GROUPS,
    *migration.GROUPS,
    *recovery.GROUPS,
    *startup.GROUPS,
)


class UnknownRow(ValueError):
    """No row, group or suite has the given name."""


def rows_of(suite: Suite) -> list[Row]:
    return [row for group in GROUPS if group.suite == suite for row in group.rows]


def choose(names: Iterable[str]) -> list[Group]:
    """Returns the groups, reduced to the rows that the names select. Raises UnknownRow.

    A name is that of a row, a group or a suite, or "all".
    """
    wanted = set(names)
    known = {name for group in GROUPS for row in group.rows for name in _selectors(group, row)}
    if unknown := wanted - known:
        raise UnknownRow(f"no such row: {', '.join(sorted(unknown))}; --list shows all rows")
    reduced = (
        replace(group, rows=tuple(row for row in group.rows if wanted & _selectors(group, row)))
        for group in GROUPS
    )
    return [group for group in reduced if group.rows]


def _selectors(group: Group, row: Row) -> set[str]:
    return {"all", group.suite, group.name, row.name}
