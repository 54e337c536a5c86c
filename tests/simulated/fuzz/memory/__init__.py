"""Checks of what calls hold in memory, and of how streams affect each other."""
