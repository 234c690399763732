"""The checks of a transaction."""

from ._operations import Check
from ._values import Value, encode_field, value_bytes

__all__ = ["absent", "at_least", "at_most", "etag", "exists", "value"]


def etag(key: str, etag: str) -> Check:
    """Holds if the key has the value with this ETag."""
    return Check(key, {"etag": etag})


def value(key: str, value: Value) -> Check:
    """Holds if the key has this value. An absent key has none, not even the empty one."""
    return Check(key, encode_field("value", value_bytes(value)))


def exists(key: str) -> Check:
    """Holds if the key has a value."""
    return Check(key, {"exists": True})


def absent(key: str) -> Check:
    """Holds if the key has no value."""
    return Check(key, {"absent": True})


def at_least(key: str, bound: int) -> Check:
    """Holds if the value is a 64-bit integer of at least bound. An absent key counts as 0."""
    return Check(key, {"at_least": bound})


def at_most(key: str, bound: int) -> Check:
    """Holds if the value is a 64-bit integer of at most bound. An absent key counts as 0."""
    return Check(key, {"at_most": bound})
