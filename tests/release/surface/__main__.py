"""`python -m tests.release.surface` adds new public names to surface.txt. It never removes a line.

With the version of an archived release, it adds the names and import paths of that release.
"""

import sys

from tests.release.surface.surface import RECORD, current, recorded, released

before = recorded()
added = sorted((released(sys.argv[1]) if sys.argv[1:] else current()) - before)
RECORD.write_text("".join(f"{line}\n" for line in sorted({*before, *added})), "utf-8")
print(*added, f"{len(added)} lines added to {RECORD.name}", sep="\n")
