"""Copies keys between running servers, for `vard-http import --from --to` and `vard-http move`.

copy_v2.py copies v2's keys by the rule in ledger.py, and copy_v3.py copies v3's.

Start with online.py.
"""
