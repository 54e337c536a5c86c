"""`python -m tests.release.surface` brings surface.txt up to date.

It adds the new public names, and drops those that the changelog lists as removed.
"""

from tests.release.surface.surface import RECORD, current, is_announced, recorded

before = recorded()
today = current()
after = today | {line for line in before - today if not is_announced(line)}
RECORD.write_text("".join(f"{line}\n" for line in sorted(after)), "utf-8")
print(f"{RECORD.name}: {len(after - before)} lines added, {len(before - after)} dropped")
