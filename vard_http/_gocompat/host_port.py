"""Splits and joins `host:port` as Go's package net does."""


def split_host_port(address: str) -> tuple[str, str]:
    """Splits `host:port` and removes the brackets of an IPv6 host. Raises ValueError."""
    host, colon, port = address.rpartition(":")
    if host.startswith("["):
        well_formed = host.endswith("]") and not set("[]") & set(host[1:-1] + port)
        host = host[1:-1]
    else:
        well_formed = not set("[]:") & set(host + port)
    if not colon or not well_formed:
        raise ValueError("not host:port")
    return host, port


def join_host_port(host: str, port: int) -> str:
    """Returns `host:port`, with an IPv6 address in brackets."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
