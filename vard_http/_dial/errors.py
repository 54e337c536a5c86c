"""Short messages for the errors of a connection."""

import errno
import os
import socket
import ssl

from vard_http._dial.tls_errors import describe_tls_error


def describe_error(error: Exception) -> str:
    """Returns the operating system's message, which asyncio replaces or wraps with addresses."""
    if isinstance(error, TimeoutError):
        return "timed out"
    if isinstance(error, ConnectionResetError):
        return os.strerror(errno.ECONNRESET)
    # Only OpenSSL's own messages begin so. Our contexts have replaced them, with the files' names.
    if isinstance(error, ssl.SSLError) and str(error).startswith("["):
        return describe_tls_error(error)
    if isinstance(error, OSError):
        # The errno of TLS and DNS errors is not a system error number.
        if error.errno and not isinstance(error, ssl.SSLError | socket.gaierror):
            return os.strerror(error.errno)
        return error.strerror or str(error) or type(error).__name__
    return str(error) or type(error).__name__
