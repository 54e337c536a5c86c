"""Runs a secure cluster for hours, with every feature on, under load and faults."""
