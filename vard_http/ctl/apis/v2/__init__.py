"""This package implements the interfaces of vardctl's commands with the v2 API."""
