"""The operations of a batch or a transaction. Conditions are for batches, because transactions have checks."""

from ._operations import Operation
from ._values import Duration, Fields, IfMatch, Value, encode_field, format_ttl, required_etag, value_bytes

__all__ = ["delete", "get", "increment", "put", "set_ttl"]


def get(key: str) -> Operation:
    """Reads a key into Result.entry."""
    return Operation("get", key, {})


def put(
    key: str,
    value: Value,
    *,
    ttl: Duration | None = None,
    keep_ttl: bool = False,
    content_type: str | None = None,
    content_encoding: str | None = None,
    if_match: IfMatch = ...,
    if_absent: bool = False,
) -> Operation:
    """Stores a value, with the options of Client.put."""
    options = _given(
        ttl=None if ttl is None else format_ttl(ttl),
        keep_ttl=keep_ttl or None,
        content_type=content_type,
        content_encoding=content_encoding,
        if_match=required_etag(if_match),
        if_none_match="*" if if_absent else None,
    )
    return Operation("put", key, encode_field("value", value_bytes(value)) | options)


def set_ttl(key: str, ttl: Duration | None, *, if_match: IfMatch = ...) -> Operation:
    """Makes the key's value expire after ttl, or never if ttl is None."""
    return Operation("touch", key, _given(ttl=format_ttl(ttl), if_match=required_etag(if_match)))


def delete(key: str, *, if_match: IfMatch = ...) -> Operation:
    """Deletes a key."""
    return Operation("delete", key, _given(if_match=required_etag(if_match)))


def increment(key: str, delta: int = 1, *, ttl: Duration | None = None) -> Operation:
    """Adds to an integer, and returns Result.sum. An absent key counts as 0. Only transactions can increment.

    Without ttl, the key keeps its expiry time.
    """
    return Operation("increment", key, _given(delta=delta, ttl=None if ttl is None else format_ttl(ttl)))


def _given(**options: object) -> Fields:
    return {name: option for name, option in options.items() if option is not None}
