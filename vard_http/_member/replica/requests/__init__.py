"""The writes and linearizable reads of this member's clients, while they wait for Raft."""
