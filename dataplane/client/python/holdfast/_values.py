"""Keys, values and durations, and their forms in JSON."""

from base64 import b64decode, b64encode
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import timedelta
from math import isfinite
from types import EllipsisType
from typing import Any, TypeAlias

Duration: TypeAlias = float | timedelta
Value: TypeAlias = bytes | str
# An ETag, or ... for no condition. None is not accepted, because several calls return it in place of an ETag.
IfMatch: TypeAlias = str | EllipsisType
Fields: TypeAlias = dict[str, Any]

DEFAULT_CONTENT_TYPE = "application/octet-stream"


# These classes are not frozen, because that would triple the time that a list spends on creating them.
@dataclass(slots=True)
class Item:
    """A key that has a value. expires_in is the time in seconds that the value had left when it was read."""

    key: str
    etag: str
    content_type: str
    content_encoding: str | None
    expires_in: float | None


@dataclass(slots=True)
class Entry(Item):
    """A key with its value."""

    value: bytes

    @property
    def text(self) -> str:
        """The value, decoded as UTF-8."""
        return self.value.decode()


def seconds(duration: Duration) -> float:
    """Returns a duration in seconds, after checking that it is finite and not negative."""
    number = duration.total_seconds() if isinstance(duration, timedelta) else duration
    if not isfinite(number) or number < 0:
        raise ValueError(f"duration {duration!r}: want a finite number of seconds, 0 or more")
    return number


def format_ttl(ttl: Duration | None) -> str:
    return "none" if ttl is None else f"{round(seconds(ttl) * 1000)}ms"


def required_etag(if_match: IfMatch) -> str | None:
    """Returns the ETag that a write requires, or None if the caller has left the condition out."""
    if if_match is ...:
        return None
    if not isinstance(if_match, str):
        raise TypeError(f"if_match is {if_match!r}; pass an ETag, or leave it out")
    return if_match


def key_bytes(key: str) -> bytes:
    """Encodes a key. As in file names, surrogates stand for the bytes that are not valid UTF-8."""
    if not isinstance(key, str):
        raise TypeError(f"a key must be a str, not {type(key).__name__}")
    return key.encode(errors="surrogateescape")


def value_bytes(value: Value) -> bytes:
    if isinstance(value, str):
        return value.encode()
    if not isinstance(value, bytes | bytearray | memoryview):  # bytes(5) would be five zeros
        raise TypeError(f"a value must be bytes or a str, not {type(value).__name__}")
    return bytes(value)


def encode_field(name: str, data: bytes) -> Fields:
    """Returns the JSON field for a key or a value. Base64 carries any bytes, and keeps the size predictable."""
    return {name + "_base64": b64encode(data).decode()}


def decode_key(fields: Fields, name: str = "key") -> str:
    key: str = fields.get(name) or b64decode(fields[name + "_base64"]).decode(errors="surrogateescape")
    return key


def decode_value(fields: Fields) -> bytes:
    return str.encode(fields["value"]) if "value" in fields else b64decode(fields["value_base64"])


def decode_item(fields: Fields) -> Item:
    return Item(
        decode_key(fields),
        fields["etag"],
        fields.get("content_type", DEFAULT_CONTENT_TYPE),
        fields.get("content_encoding"),
        fields.get("expires_in"),
    )


def decode_entry(fields: Fields) -> Entry:
    return Entry(
        decode_key(fields),
        fields["etag"],
        fields.get("content_type", DEFAULT_CONTENT_TYPE),
        fields.get("content_encoding"),
        fields.get("expires_in"),
        decode_value(fields),
    )


def decode_entries(items: list[Fields]) -> Iterator[Entry]:
    """Decodes the items of a list.

    The shortcut for text, and creating each entry only when it is needed, keep a list within the limit of benchmark.py.
    """
    for fields in items:
        try:
            entry = Entry(fields["key"], fields["etag"], DEFAULT_CONTENT_TYPE, None, None, fields["value"].encode())
            if len(fields) > 4:  # the fourth field is the size
                entry.content_type = fields.get("content_type", DEFAULT_CONTENT_TYPE)
                entry.content_encoding = fields.get("content_encoding")
                entry.expires_in = fields.get("expires_in")
        except KeyError:
            entry = decode_entry(fields)
        yield entry
