"""Runs the checks of a release, and remembers what has passed on which commit. See RELEASING.md."""
