"""The interfaces of vardctl's commands with the v2 API."""
