"""The Raft loop. `loop` decides when a member works, and `ready` in which order."""
