"""Tests that drive the code in one process with generated schedules, faults and inputs."""
