"""The replica's use of its storage: writes off the event loop, snapshots and the quota."""
