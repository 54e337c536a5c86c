"""Upgrades from earlier releases, rollbacks, and the data directories that they wrote."""
