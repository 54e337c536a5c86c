"""Ships a cluster's committed log entries between full backups (--backup-continuous).

Every member keeps the entries that are not shipped yet (backlog.py, service.py), and the leader
uploads them (shipper.py). pieces.py names the files, and segment.py is the format of the entries.
audit.py checks what the location really holds.
Entries are shipped as they are, so a new kind of command needs no new format.

Start with pieces.py.
"""
