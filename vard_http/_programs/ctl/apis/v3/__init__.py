"""The interfaces of vardctl's commands with the v3 API."""
