"""Looks up one TCP socket by its addresses, as Linux's sock_diag(7) describes.

Reading /proc/net/tcp instead takes seconds on a busy machine, because it also lists every
connection that any test has closed in the last minute.
"""

import socket
import struct

NETLINK_SOCK_DIAG = 4
SOCK_DIAG_BY_FAMILY = 20
NLM_F_REQUEST = 1
ALL_STATES = 0xFFFFFFFF
NO_COOKIE = 0xFFFFFFFF

HEADER = struct.Struct("=IHHII")
"""`nlmsghdr` has the length, the type, the flags, a sequence number and the sender."""
QUERY = struct.Struct("=BBxxI")
"""`inet_diag_req_v2` begins with the family, the protocol and the states."""
SOCKET_ID = struct.Struct("!HH16s16sIII")
"""`inet_diag_sockid` has both ports, both addresses, the interface and a cookie of two words."""
INODE = struct.Struct("=68xI")
"""`inet_diag_msg` ends with the inode."""


def socket_inode(local, remote):
    """Returns the inode of the IPv4 socket that connects two (host, port) pairs, or None."""
    hosts = (socket.inet_aton(host) for host, _ in (local, remote))
    request = QUERY.pack(socket.AF_INET, socket.IPPROTO_TCP, ALL_STATES)
    request += SOCKET_ID.pack(local[1], remote[1], *hosts, 0, NO_COOKIE, NO_COOKIE)
    header = HEADER.pack(HEADER.size + len(request), SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST, 0, 0)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_SOCK_DIAG) as kernel:
        kernel.send(header + request)
        response = kernel.recv(4096)
    _, kind, *_ = HEADER.unpack_from(response)
    if kind != SOCK_DIAG_BY_FAMILY:
        return None
    (inode,) = INODE.unpack_from(response, HEADER.size)
    return inode or None  # A socket that its process has closed has the inode 0.
