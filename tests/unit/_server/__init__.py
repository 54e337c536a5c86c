"""The process-level parts of a member and a proxy."""
