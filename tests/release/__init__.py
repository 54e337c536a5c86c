"""Checks what a release ships and promises: its names, files, upgrades and costs."""
