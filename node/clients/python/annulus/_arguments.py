"""Checks of arguments. A wrong type raises `TypeError`, and a wrong value raises `InvalidRequest`. Each error names the argument."""

import math
import operator
import re
from typing import Literal, SupportsFloat, SupportsIndex

from ._errors import InvalidRequest

Ttl = float | Literal["keep"] | None
"""The time to live of a write: seconds, `"keep"` for the previous expiry time, or `None` for a key that does not expire."""


def wrong_type(name: str, value: object, expected: str) -> TypeError:
    """Returns the error for an argument of the wrong type. It leaves out the value, which can be a secret."""
    return TypeError(f"`{name}` must be {expected}, not {type(value).__name__}")


def invalid(name: str, remedy: str) -> InvalidRequest:
    """Returns the error for an argument with a wrong value."""
    return InvalidRequest(f"`{name}` is invalid: {remedy}; nothing was changed")


def data(name: str, value: object) -> bytes:
    """Returns the bytes of a key, a prefix or a value."""
    if isinstance(value, (bytes, bytearray, memoryview)):
        return bytes(value)
    if not isinstance(value, str):
        raise wrong_type(name, value, "str or bytes")
    try:
        return value.encode("utf-8", "surrogateescape")
    except UnicodeEncodeError as error:
        raise invalid(name, "it has a surrogate that UTF-8 cannot encode, so pass bytes") from error


def filled(name: str, value: object) -> bytes:
    """Returns the bytes of a key or a name, which must not be empty."""
    raw = data(name, value)
    if not raw:
        raise invalid(name, f"the {name} is empty")
    return raw


def text(name: str, value: object) -> str:
    """Returns a string."""
    if not isinstance(value, str):
        raise wrong_type(name, value, "str")
    return value


def matching(name: str, value: object, pattern: str | re.Pattern[str], expected: str) -> str:
    """Returns a string that has the form of `pattern`."""
    checked = text(name, value)
    if not re.fullmatch(pattern, checked):
        raise invalid(name, f"it must be {expected}")
    return checked


def flag(name: str, value: object) -> bool:
    """Returns a truth value. `None`, 0 and 1 are accepted, because they have only one meaning."""
    if value not in (None, False, True):
        raise wrong_type(name, value, "True or False")
    return bool(value)


def integer(name: str, value: object) -> int:
    """Returns a whole number."""
    if isinstance(value, bool) or not isinstance(value, SupportsIndex):
        raise wrong_type(name, value, "int")
    return operator.index(value)


def summand(name: str, value: object) -> int:
    """Returns a number that the store can add to a value."""
    number = integer(name, value)
    if not -(2**63) <= number < 2**63:
        raise invalid(name, "it must fit into 64 bits with a sign")
    return number


def version(name: str, value: object) -> int:
    """Returns the version of a key. Its decimal text is accepted too."""
    number = int(value) if isinstance(value, str) and value.isascii() and value.isdigit() else integer(name, value)
    if not 0 <= number < 2**64:
        raise invalid(name, "it must be the version of an item, or 0 for a key that does not exist")
    return number


def seconds(name: str, value: object, *, can_be_infinite: bool = False) -> float:
    """Returns a time that is not negative."""
    if isinstance(value, bool) or not isinstance(value, (float, int, SupportsFloat)):
        raise wrong_type(name, value, "a number of seconds")
    time = float(value)
    if not time >= 0 or (math.isinf(time) and not can_be_infinite):
        raise invalid(name, f"it must be a {'' if can_be_infinite else 'finite '}number of seconds that is not negative, not {time}")
    return time


def milliseconds(name: str, value: object) -> int:
    """Converts a time in seconds to milliseconds, rounded up."""
    return math.ceil(round(seconds(name, value) * 1000, 6))


def timeout(value: object) -> float:
    """Returns the time limit of a call."""
    time = seconds("timeout", value)
    if time == 0:
        raise invalid("timeout", "it must be more than 0 seconds")
    return time
