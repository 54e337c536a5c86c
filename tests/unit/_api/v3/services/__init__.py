"""The v3 services, on fake members and on replicas in one event loop."""
