"""These tests cover the server side of the protocol of vard, Verdi's key-value store."""
