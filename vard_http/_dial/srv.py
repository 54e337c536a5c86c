"""Looks up DNS SRV records, for members and for clients."""


def srv_addresses(name: str) -> list[str]:
    """Returns `host:port` for each record, by priority. It blocks, and uses the search domains.

    Raises LookupError if there is no such record, and OSError if DNS gives no answer.
    """
    import dns.exception  # Imported late: it takes 3 MB, and most programs never need it.
    import dns.resolver

    try:
        records = dns.resolver.resolve(name, "SRV", search=True)
    except (dns.resolver.NXDOMAIN, dns.resolver.NoAnswer) as error:
        raise LookupError(f"lookup {name}: {error}") from error
    except dns.exception.DNSException as error:
        raise OSError(str(error)) from error
    ordered = sorted(records, key=lambda record: (record.priority, -record.weight))
    return [f"{str(record.target).removesuffix('.')}:{record.port}" for record in ordered]
