"""Watchers and their events. They belong to one member and are not replicated."""
