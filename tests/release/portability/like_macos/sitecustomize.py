"""With this folder on PYTHONPATH, Python on Linux has only the names and files of macOS."""

import ctypes
import errno
import fcntl
import os
import re
import resource
import signal
import socket
import sys
import time

LINUX_ONLY = {
    fcntl: r"F_OFD_\w+|F_[GS]ETPIPE_SZ",
    os: r"O_(TMPFILE|DIRECT|PATH|NOATIME)|POSIX_FADV_\w+|posix_f\w+|fdatasync|memfd_create|eventfd"
    r"|pidfd_open|waitid|pipe2|sched_[gs]etaffinity|copy_file_range|splice",
    resource: r"prlimit",
    signal: r"pidfd_send_signal|sigtimedwait|sigwaitinfo",
    socket: r"TCP_(KEEPIDLE|USER_TIMEOUT|INFO|QUICKACK|CORK)|SO_PEERCRED|SOCK_(CLOEXEC|NONBLOCK)",
    time: r"CLOCK_BOOTTIME|pthread_getcpuclockid",
}
LINUX_ONLY_IN_LIBC = ("prctl", "syscall", "memfd_create", "mallopt")

# On Linux this calls sched_getaffinity.
os.process_cpu_count = os.cpu_count

real_fcntl, real_fsync, real_stat = fcntl.fcntl, os.fsync, os.stat
real_symbol = ctypes.CDLL.__getitem__


def hide_proc(path):
    if re.match(r"/proc\b", str(path)):
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)


def audit(event, arguments):
    if event in ("open", "os.listdir", "os.scandir", "os.link"):
        hide_proc(arguments[0])


def stat(path, **options):
    hide_proc(path)
    return real_stat(path, **options)


def symbol(library, name):
    if name in LINUX_ONLY_IN_LIBC:
        raise AttributeError(name)
    return real_symbol(library, name)


def fcntl_with_full_sync(file, command, *argument):
    return (
        real_fsync(file) if command == fcntl.F_FULLFSYNC else real_fcntl(file, command, *argument)
    )


def weak_fsync(file):
    raise AssertionError("os.fsync is not durable on macOS; use vard_http._util.system.fsync")


socket.TCP_KEEPALIVE = socket.TCP_KEEPIDLE
fcntl.F_FULLFSYNC = 51
fcntl.fcntl, os.fsync, os.stat = fcntl_with_full_sync, weak_fsync, stat
ctypes.CDLL.__getitem__ = symbol
sys.addaudithook(audit)
for module, pattern in LINUX_ONLY.items():
    for name in filter(re.compile(pattern).fullmatch, dir(module)):
        delattr(module, name)
