"""Writes vard_http/_storage/schema.sql, the result of the migrations in schema.py.

Run `make generate` after changing schema.py. A test checks that it was run.
"""

import sqlite3
from contextlib import closing

from vard_http._storage import schema, schema_script


def generate() -> str:
    """Returns the statements that create the tables, and that record the migrations as applied."""
    with closing(sqlite3.connect(":memory:")) as connection:
        schema.migrate(connection, schema.MIGRATIONS)
        tables = connection.execute("SELECT sql FROM sqlite_master WHERE sql NOT NULL").fetchall()
        records = connection.execute(
            "SELECT quote(migration_set), quote(name) FROM _sqlite_migrations ORDER BY id"
        ).fetchall()
    rows = ",\n".join(f"   ({group}, {name}, datetime() || '+00:00')" for group, name in records)
    insert = f"INSERT INTO _sqlite_migrations (migration_set, name, applied_at) VALUES\n{rows}"
    statements = ["BEGIN", *(sql for (sql,) in tables), insert, "COMMIT"]
    return schema_script.header() + "".join(f"{statement};\n" for statement in statements)


if __name__ == "__main__":
    schema_script.PATH.write_text(generate())
