"""Tests of members under a memory limit that the kernel enforces."""
