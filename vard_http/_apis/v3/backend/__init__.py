"""What the services share: authorization, proposals, linearizable reads and background work."""
