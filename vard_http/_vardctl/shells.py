"""Adapts click's completion to keys, which may have any character.

click's script for bash inserts a match without quotes, so the shell would split or run it. Its
script for fish cuts a match at the first comma. zsh's needs no change.
"""

import os
import re
import shlex
from contextlib import suppress
from typing import Final

from click.shell_completion import (
    BashComplete,
    FishComplete,
    add_completion_class,
    split_arg_string,
)

_SPECIAL_IN_QUOTES: Final = {"": "", "'": "'", '"': '"$`\\!'}
"""Maps an open quote to the characters that a match cannot have after it."""


class _Bash(BashComplete):
    """Parses the line itself, because COMP_WORDS splits a key at `:`, `=` and `@`."""

    source_template = """\
%(complete_func)s() {
    mapfile -t COMPREPLY < <(
        COMP_BEFORE="${COMP_LINE:0:COMP_POINT}" COMP_TYPED="$2" \\
            %(complete_var)s=bash_complete %(prog_name)s | grep .
    )
}

complete -o nosort -F %(complete_func)s %(prog_name)s
"""

    def complete(self) -> str:
        """Returns the replacements for COMP_TYPED, which is the end of the last word."""
        line = os.environ.get("COMP_BEFORE", "")
        kept = line.removesuffix(os.environ.get("COMP_TYPED", ""))
        start = _split(kept)[-1]
        quote = _open_quote(kept)
        *words, incomplete = _split(line)
        values = (item.value for item in self.get_completions(words[1:], incomplete))
        # For `--flag=value`, click returns only values.
        ends = [value.removeprefix(start) for value in values]
        return "\n".join(
            # Unlike quotes, backslashes leave a usable word if bash inserts only a common prefix.
            end if quote else re.sub(r"([^\w/.,:@%+-])", r"\\\1", end)
            for end in ends
            if set(end).isdisjoint(_SPECIAL_IN_QUOTES[quote])
        )


class _Fish(FishComplete):
    """Leaves the quoting to fish."""

    source_template = """\
function %(complete_func)s
    env %(complete_var)s=fish_complete COMP_WORDS=(commandline -cp) COMP_CWORD=(commandline -t) \\
        %(prog_name)s | string replace --filter --regex '^plain,' ''
end

complete --no-files --command %(prog_name)s --arguments "(%(complete_func)s)"
"""


def _split(line: str) -> list[str]:
    """Returns the words of an unfinished line. The last is empty if the line ends with a space."""
    *words, last = split_arg_string(f"{line}x")
    return [*words, last[:-1]]


def _open_quote(line: str) -> str:
    """Returns the quote that `line` has not closed, or an empty string."""
    for quote in ("", "'"):
        with suppress(ValueError):
            shlex.split(f"{line}x{quote}")
            return quote
    return '"'


def install_completers() -> None:
    """Makes click use these classes instead of its own."""
    add_completion_class(_Bash)
    add_completion_class(_Fish)
