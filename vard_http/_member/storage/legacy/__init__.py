"""Converts the files of earlier releases."""
