"""Names of earlier releases. moved.py makes these modules importable under their old paths."""
