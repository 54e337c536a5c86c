"""Holds all tests of vard_http, and the tools that they share.

As a kind of server, as in `start_server("vard")`, "vard" means vard_http and "etcd" a real etcd.
Paths in the v2 store start with "/1", which is etcd's internal prefix for user keys.
"""

import os

# Servers are started while gRPC channels are open, and grpcio's fork handlers can deadlock then.
# No child needs them, since each calls exec. grpcio reads this when it is imported.
os.environ["GRPC_ENABLE_FORK_SUPPORT"] = "0"
