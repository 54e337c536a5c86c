"""The types of command-line options that several commands share."""

import argparse
import math


def positive_int(text: str) -> int:
    if not text.isdecimal() or int(text) == 0:
        raise argparse.ArgumentTypeError(f"{text!r} is not a positive integer")
    return int(text)


def positive_float(text: str) -> float:
    try:
        value = float(text)
    except ValueError:
        value = math.nan
    if not 0 < value < math.inf:
        raise argparse.ArgumentTypeError(f"{text!r} is not a positive number")
    return value


def delays_ms(text: str) -> list[float]:
    """Parses milliseconds that are separated by commas. 0 stands for no delay."""
    delays = (0.0 if part == "0" else positive_float(part) for part in text.split(","))
    return list(dict.fromkeys(delays))
