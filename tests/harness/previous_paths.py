"""Where the release before this one has the modules and names that tests look up by their path.

Empty the tables when the next release is archived.
"""

import re

PREVIOUS_PATHS = {}
"""Maps a present dotted path within the package, or a prefix of it, to the one in that release."""

PREVIOUS_ATTRIBUTES = {}
"""By class: maps the present name of an attribute that the simulator reads to its earlier one."""


def previous_path(path):
    """Returns a path as it is in the release before. The longest matching prefix decides."""
    prefixes = (each for each in PREVIOUS_PATHS if re.match(rf"{re.escape(each)}(\.|$)", path))
    prefix = max(prefixes, key=len, default="")
    return PREVIOUS_PATHS.get(prefix, "") + path.removeprefix(prefix)
