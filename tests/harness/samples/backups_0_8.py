"""The continuous backups that 0.8.0 wrote, plain and encrypted. Never regenerate them."""

from tests.harness.paths import DATA

SAMPLES = DATA / "continuous-0.8.0"
KEY = ("--identity", SAMPLES / "identity.txt")
