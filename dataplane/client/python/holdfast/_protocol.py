"""Requests and responses, and what a response proves about a write. Nothing here performs I/O."""

import json
import os
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from enum import StrEnum
from typing import TypeVar
from urllib.parse import quote_from_bytes

from ._errors import HoldfastError, OutcomeUnknown, PreconditionFailed, Rejected, Unavailable
from ._values import DEFAULT_CONTENT_TYPE, Entry, Fields, Item, decode_entries, decode_item, decode_key, key_bytes

T = TypeVar("T")

# MALFORMED lists what decoding raises if JSON does not have the expected form.
MALFORMED = (ValueError, LookupError, TypeError, AttributeError, OverflowError)
MAX_QUOTE_BYTES = 200

_HEADER_VALUE = re.compile(r"[!-~]([ -~]*[!-~])?")


class Route(StrEnum):
    KEY = "/v1/kv/"
    LIST = "/v1/kv"
    BATCH = "/v1/batch"
    TRANSACTION = "/v1/txn"
    WATCH = "/v1/watch"
    READY = "/readyz"


# A node rejects a larger body before it has arrived, and asyncio then loses the response together with the connection.
_MAX_BODY_BYTES = {Route.KEY: 8 << 20, Route.BATCH: 16 << 20}


@dataclass(slots=True)
class Response:
    """A response, with the names of its headers in lower case.

    earlier_unknown is set if an earlier attempt at the same write may have been applied.
    """

    status: int
    headers: dict[bytes, bytes]
    body: bytes = b""
    earlier_unknown: OutcomeUnknown | None = None

    @property
    def is_from_holdfast(self) -> bool:
        return b"holdfast-node" in self.headers or b"holdfast-coordinator" in self.headers

    @property
    def retry_after(self) -> int:
        text = self.headers.get(b"retry-after", b"")
        return int(text) if text.isdigit() and len(text) < 6 else 0

    def problem(self) -> tuple[str | None, str]:
        """Returns the code and the detail of an error response."""
        try:
            fields = json.loads(self.body)
            return fields["code"], fields.get("detail") or fields.get("title", "")
        except MALFORMED:
            return None, ""


@dataclass(slots=True)
class Request:
    """What all attempts at a call share. name and key are for errors."""

    name: str
    key: str | None
    route: Route
    method: bytes = b"GET"
    path: str = ""  # what follows the route
    query: str = ""  # each parameter ends with &
    headers: list[tuple[bytes, bytes]] = field(default_factory=list)
    body: bytes | None = None
    is_write: bool = False
    idempotency_key: str | None = None
    wait_until: float | None = None  # when a long poll ends without a change

    @property
    def is_repeatable(self) -> bool:
        """Whether the request may be sent again after an attempt with an unknown outcome."""
        return not self.is_write or self.idempotency_key is not None

    def add_header(self, name: bytes, value: str | None) -> None:
        if value is None:
            return
        if not _HEADER_VALUE.fullmatch(value):
            raise ValueError(f"{name.decode()} {value!r}: want printable ASCII characters, at least one")
        self.headers.append((name, value.encode()))

    def mark_as_write(self, idempotency_key: str | None) -> None:
        self.is_write = True
        self.idempotency_key = idempotency_key
        self.add_header(b"Idempotency-Key", idempotency_key)

    def check_size(self) -> None:
        limit = _MAX_BODY_BYTES.get(self.route)
        if self.body and limit and len(self.body) > limit:
            raise self.status_error(
                413, "value-too-large", f"the body has {len(self.body)} bytes; want at most {limit}"
            )

    def describe(self, detail: str) -> str:
        return f"{self.name}: {detail}" if self.key is None else f"{self.name} {self.key!r}: {detail}"

    def no_result(self, detail: str, status: int | None = None, code: str | None = None) -> HoldfastError:
        """Returns the error of an attempt that a node may have received, but that has no usable response."""
        if not self.is_write:
            return Unavailable(self.describe(detail), status=status, code=code)

        error = OutcomeUnknown(self.describe(f"the write may have been applied: {detail}"), status=status, code=code)
        error.idempotency_key = self.idempotency_key
        return error

    def status_error(self, status: int, code: str | None, detail: str) -> HoldfastError:
        """Returns the error for a status that a node has sent."""
        detail = f"{detail} ({status} {code})"
        kind: type[HoldfastError]
        if status in (408, 429, 503, 507):
            kind = Unavailable
        elif status == 412:
            kind = PreconditionFailed
        elif status // 100 == 4 and status != 409:  # after 409, another attempt at the write is still running
            kind = Rejected
        else:
            return self.no_result(detail, status, code)
        return kind(self.describe(detail), status=status, code=code)

    def classify(self, response: Response, url: str) -> HoldfastError | None:
        """Returns the error of a response, or None if the response is a result.

        Only the documented responses of Holdfast count, because a proxy may send its own page after a node has
        applied the write.
        """
        if b"holdfast-node" in response.headers and self._is_result(response):
            return None

        if response.is_from_holdfast and response.status >= 400:
            code, detail = response.problem()
            if code is not None or response.status == 429:
                return self.status_error(response.status, code, detail)

        sender = url if response.is_from_holdfast else f"{url}, which is not a Holdfast node"
        return self.no_result(
            f"unexpected response from {sender}: {response.status} {response.body[:MAX_QUOTE_BYTES]!r}"
        )

    def _is_result(self, response: Response) -> bool:
        status = response.status
        headers = response.headers
        if self.route is Route.WATCH:
            return status == 200 and headers.get(b"content-type", b"").startswith(b"application/x-ndjson")
        if self.route is not Route.KEY:
            return status == 200

        if status == 404:
            return self.method in (b"GET", b"PATCH") and response.problem()[0] == "key-not-found"
        if self.method == b"DELETE":
            return status == 204 and b"holdfast-existed" in headers
        if b"etag" not in headers:
            return False
        if self.is_write:
            return status in (200, 201)
        if status == 304:
            return self.wait_until is not None

        # A proxy may have encoded or decoded the value.
        stored_encoding = headers.get(b"holdfast-content-encoding", b"identity")
        return status == 200 and headers.get(b"content-encoding", b"identity") == stored_encoding

    def decode(self, response: Response, decoder: Callable[[Response], T]) -> T:
        try:
            return decoder(response)
        except MALFORMED as error:
            raise self.malformed(error) from error

    def malformed(self, error: Exception) -> HoldfastError:
        return self.no_result(f"malformed response: {error!r}")


def new_idempotency_key(chosen: str | None) -> str:
    return os.urandom(16).hex() if chosen is None else chosen


def escape(key: str) -> str:
    # Proxies remove the path segments . and .., so dots are escaped too.
    return quote_from_bytes(key_bytes(key), safe="").replace(".", "%2E")


def read_request(name: str, key: str) -> Request:
    return Request(name, key, Route.KEY, b"GET", escape(key))


def write_request(name: str, method: bytes, key: str, if_match: str | None, idempotency_key: str | None) -> Request:
    request = Request(name, key, Route.KEY, method, escape(key))
    request.mark_as_write(new_idempotency_key(idempotency_key))
    request.add_header(b"If-Match", if_match)
    return request


def post_request(name: str, route: Route, fields: Fields) -> Request:
    body = json.dumps(fields, separators=(",", ":")).encode()
    return Request(name, None, route, b"POST", headers=[(b"Content-Type", b"application/json")], body=body)


def entry_of(key: str, response: Response) -> Entry | None:
    """Returns the entry in the response to a GET."""
    if response.status == 404:
        return None

    headers = response.headers
    content_type = headers.get(b"content-type")
    encoding = headers.get(b"holdfast-content-encoding")
    expires_in = headers.get(b"holdfast-expires-in")
    return Entry(
        key,
        etag_of(response),
        content_type.decode() if content_type else DEFAULT_CONTENT_TYPE,
        encoding.decode() if encoding else None,
        float(expires_in) if expires_in else None,
        response.body,
    )


def etag_of(response: Response) -> str:
    return response.headers[b"etag"].decode("latin-1")


def decode_page(response: Response, has_values: bool) -> tuple[Iterator[Item], str | None]:
    """Returns the items of a page, and the key at which the next page begins."""
    page = json.loads(response.body)
    items = decode_entries(page["items"]) if has_values else map(decode_item, page["items"])
    has_next = "next" in page or "next_base64" in page
    return items, decode_key(page, "next") if has_next else None
