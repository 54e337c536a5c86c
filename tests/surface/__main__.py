"""`python -m tests.surface` adds new public names to surface.txt. It never removes a line."""

from tests.surface.surface import RECORD, current, recorded

before = recorded()
added = sorted(current() - before)
RECORD.write_text("".join(f"{line}\n" for line in sorted({*before, *added})), "utf-8")
print(*added, f"{len(added)} lines added to {RECORD.name}", sep="\n")
