"""The parts of the v2 proxy."""
