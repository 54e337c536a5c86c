"""What a program gets from its operating system, in one thread and in virtual time.

Nothing here knows about Raft. Times are in microseconds unless stated.

| module | replaces |
| --- | --- |
| `process`, `clock` | the event loop and the clocks |
| `threads` | threads, and the ways in which they wait |
| `tcp` | sockets |
| `disk` | the timing and the failures of SQLite's real files |
| `page_cache` | fsync, and what a power cut loses |
| `age` | the cipher of encrypted backups |
| `releases` | the installed package, so that two versions can share the process |
| `seams` | puts all of these in the place of the real ones |
"""
