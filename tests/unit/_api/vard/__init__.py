"""The server side of the protocol of vard, Verdi's key-value store."""
