"""Printing and prompting. Text from a cluster is escaped before it reaches a terminal."""
