"""Runs a command with a read-only file system, except for one directory."""

ONLY_ONE_WRITABLE = """
set -e
mount --bind "$0" "$0"
for point in / /tmp /var/tmp /usr/tmp "${TMPDIR:-/tmp}" "$PWD"; do
    [ -d "$point" ] || continue
    mount -o remount,bind,ro "$(findmnt -no TARGET -T "$point" | tail -1)"
done
test ! -w /tmp
test -w "$0"
exec "$@"
"""
"""Runs a command for which only the directory `$0` is writable.

It remounts every place where SQLite and Python look for a temporary directory as read-only.
"""
