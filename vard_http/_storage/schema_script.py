"""Creates and recognizes the latest schema without running its migrations.

Importing sqlite-utils and running the migrations takes a quarter of a server's start. So their
result is recorded in schema.sql, by `make generate`. sqlite-utils is then needed only for a
database that is older, newer or damaged.

The script starts with a checksum of schema.py. If that does not match, the script is not used.
"""

import sqlite3
import zlib
from contextlib import closing
from pathlib import Path
from typing import Final

PATH: Final = Path(__file__).with_name("schema.sql")


def header() -> str:
    """Returns the first line of a script that is up to date."""
    checksum = zlib.crc32(PATH.with_suffix(".py").read_bytes())
    return f"-- Generated from schema.py, whose CRC-32 was {checksum:08x}.\n"


def create_tables(connection: sqlite3.Connection) -> bool:
    """Gives an empty database the latest schema. Returns False if the script is out of date."""
    try:
        script = PATH.read_text("utf-8")
        if not script.startswith(header()):
            return False
    except FileNotFoundError:  # The program was packaged without its source files.
        return False
    connection.executescript(script)
    return True


def matches(connection: sqlite3.Connection) -> bool:
    """Returns whether a database has exactly the tables and the migrations of the script."""
    queries = (
        "SELECT type, name, sql FROM sqlite_master ORDER BY name",
        "SELECT migration_set, name FROM _sqlite_migrations ORDER BY id",
    )
    with closing(sqlite3.connect(":memory:")) as expected:
        return create_tables(expected) and all(
            connection.execute(query).fetchall() == expected.execute(query).fetchall()
            for query in queries
        )
