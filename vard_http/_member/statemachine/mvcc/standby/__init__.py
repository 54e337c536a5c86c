"""What a standby replicates. docs/internals/standby.md explains the design."""
