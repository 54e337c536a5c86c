"""This package ports Verdi Raft's handlers literally, and replays recordings of the originals."""
