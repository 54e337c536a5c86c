"""Checks that vard_http does not have bugs that were found in similar systems.

Each test is named after the original bug. Its docstring cites the source, and after "Here:" says
what the bug would cause in vard_http.

test_vard.py covers the vard bugs in Fonseca et al. (EuroSys 2017), test_vard_shim.py other bugs in
vard, test_raft_membership.py the membership bug of 2015, and test_etcd.py and test_pysyncobj.py the
bugs of those projects. Related tests cover full disks (tests/e2e/storage/test_full_disk.py),
untrusted clients on the peer port (tests/e2e/peer/test_hostile_peers.py) and syncs
(tests/unit/_storage/test_crash.py).
"""
