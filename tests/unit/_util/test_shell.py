"""Checks that real shells read a quoted word as it was meant."""

import random
import shutil
import subprocess

import pytest

from vard_http._util.shell import shell_word

PRINTABLE = [character.encode() for character in " '\"\\$`!*?~#&|;<>(){}[]%a7é"]
UNPRINTABLE = [b"\n", b"\r", b"\t", b"\x1b", b"\xff", "\u202e".encode()]


@pytest.mark.ci
@pytest.mark.parametrize("shell", ["bash", "zsh", "dash", "fish"])
def test_a_shell_reads_every_word_unchanged(shell, tmp_path):
    if not shutil.which(shell):
        pytest.skip(f"{shell} is not installed")
    alphabet = PRINTABLE + (UNPRINTABLE if shell in ("bash", "zsh") else [])
    rng = random.Random(0)
    words = [b"".join(rng.choices(alphabet, k=rng.randrange(6))) for _ in range(2000)]
    line = " ".join(map(shell_word, words))
    assert line.isprintable()
    command = [shell, "-c", f"printf '%s\\000' {line}"]
    output = subprocess.run(command, capture_output=True, check=True, cwd=tmp_path).stdout
    assert output.split(b"\0")[:-1] == words
