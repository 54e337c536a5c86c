"""The clients of a run. Each is a function for one round, which `driver` starts many times."""
