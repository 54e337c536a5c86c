"""The benchmark tools in loadtest/."""
