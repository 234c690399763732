"""Connections, and the loop that sends a request to one node after another."""

import contextlib
import os
import socket
import ssl
import time
from collections.abc import AsyncGenerator, Callable
from typing import TypeVar

import httpcore2

from .._config import Config, Node
from .._errors import HoldfastError, Rejected, Unavailable
from .._operations import Transaction, TransactionResult
from .._protocol import MAX_QUOTE_BYTES, Request, Response, Route
from .._retry import ATTEMPT_TIMEOUT, Retrier, causes
from .._runtime import async_owner, async_sleep

T = TypeVar("T")

IDLE_TIMEOUT = 30.0
MAX_IDLE_CONNECTIONS = 128  # for each node
MAX_PROBLEM_BYTES = 64 << 10
# A node sends a bookmark on every watch each 10 s.
MAX_WATCH_SILENCE = 25.0

_NETWORK_ERRORS = (httpcore2.NetworkError, httpcore2.TimeoutException, httpcore2.RemoteProtocolError, OSError)
_CERTIFICATE_ALERTS = (
    "SSLV3_ALERT_BAD_CERTIFICATE",
    "SSLV3_ALERT_CERTIFICATE_EXPIRED",
    "TLSV1_ALERT_UNKNOWN_CA",
    "TLSV13_ALERT_CERTIFICATE_REQUIRED",
)


def _network_error(request: Request, node: Node, error: Exception) -> HoldfastError:
    *_, root = causes(error)
    if isinstance(error, httpcore2.TimeoutException):
        detail = f"{node.url}: no response in time"
    elif isinstance(root, ConnectionError) and root.errno:
        detail = f"{node.url}: {os.strerror(root.errno)}"
    else:
        detail = f"{node.url}: {str(root) or str(error) or 'the connection was closed'}"

    if isinstance(error, httpcore2.ConnectError | httpcore2.ConnectTimeout):
        return Unavailable(request.describe(detail))
    # With TLS 1.3, the client learns only when it reads that the node has refused its certificate in the handshake.
    if isinstance(root, ssl.SSLError) and getattr(root, "reason", None) in _CERTIFICATE_ALERTS:
        return Unavailable(request.describe(detail))
    return request.no_result(detail)


class AsyncExchange:
    """A request whose response has begun to arrive. It occupies a connection until it is closed."""

    def __init__(
        self, request: Request, node: Node, connection: httpcore2.AsyncHTTPConnection, raw: httpcore2.Response
    ) -> None:
        self.connection = connection
        self.response = Response(raw.status, {name.lower(): value for name, value in raw.headers})
        self._request = request
        self._node = node
        self._raw = raw
        self._chunks = raw.aiter_stream()
        self._pid = os.getpid()

    async def read(self) -> bytes | None:
        """Returns the next part of the body, or None at its end."""
        try:
            return await anext(self._chunks, None)
        except _NETWORK_ERRORS as error:
            raise _network_error(self._request, self._node, error) from error

    async def read_body(self, deadline: float) -> None:
        """Reads the body into the response. Of an error, it reads only enough to explain it."""
        response = self.response
        limit = None
        if not response.is_from_holdfast:
            limit = MAX_QUOTE_BYTES
        elif response.status >= 300:
            limit = MAX_PROBLEM_BYTES
        elif response.status == 200 and response.headers.keys().isdisjoint((b"content-length", b"transfer-encoding")):
            # The body ends with the connection, so a truncated one would look complete.
            raise self._request.no_result(f"{self._node.url}: a proxy has removed the length of the response")

        chunks: list[bytes] = []
        size = 0
        while (chunk := await self.read()) is not None:
            if chunks and time.monotonic() > deadline:
                raise self._request.no_result(f"{self._node.url}: the response did not arrive in time")
            chunks.append(chunk)
            size += len(chunk)
            if limit is not None and size > limit:
                break
        response.body = b"".join(chunks)

    def interrupt(self) -> None:
        """Ends a read in another thread or task."""
        if self._pid != os.getpid():
            return  # the parent process still reads from the same socket

        with contextlib.suppress(OSError):
            sock = self._raw.extensions["network_stream"].get_extra_info("socket")
            if isinstance(sock, ssl.SSLSocket):
                socket.socket.shutdown(
                    sock, socket.SHUT_RDWR
                )  # its own method would take the TLS state from the reader
            elif sock is not None:
                sock.shutdown(socket.SHUT_RDWR)

    async def aclose(self) -> None:
        """Ends the exchange, and closes the connection unless it can be used again."""
        if isinstance(self._chunks, AsyncGenerator):
            await self._chunks.aclose()
        await self._raw.aclose()


class AsyncTransport:
    """Sends requests to the nodes.

    It keeps the idle connections itself, because httpcore's pool has a mutex that a fork may copy while it is locked,
    and probes all of its sockets for each request.
    """

    def __init__(self, config: Config, timeout: float) -> None:
        self.config = config
        self.timeout = timeout
        self._streams: set[AsyncExchange] = set()
        self._idle: tuple[object, dict[Node, list[httpcore2.AsyncHTTPConnection]]] = (None, {})
        self._is_closed = False

    def deadline(self) -> float:
        return time.monotonic() + self.timeout

    async def execute(self, request: Request, decode: Callable[[Response], T], deadline: float | None = None) -> T:
        """Tries one node after another, until one gives a final response or the deadline passes."""
        request.check_size()
        deadline = deadline or self.deadline()
        may_probe = request.is_repeatable and request.wait_until is None  # a long poll is slow to notice silence
        retrier = Retrier(request, self.config.choose_nodes(may_probe), deadline)
        token = self.config.token
        while True:
            node, target, silence = retrier.begin_attempt()
            authorization = token.header() if token else None
            retry_after = 0
            try:
                response = await self._send(request, node, target, authorization, silence, deadline)
            except HoldfastError as failure:
                node.observe(is_healthy=False)
                error = failure
            else:
                # A node that closes a connection for another reason than its age is about to stop.
                may_stop = response.headers.get(b"connection") == b"close"
                may_stop = may_stop and response.headers.get(b"holdfast-close-reason") != b"max-age"
                node.observe(is_healthy=response.is_from_holdfast and not may_stop)

                rejection = request.classify(response, node.url)
                if rejection is None:
                    response.earlier_unknown = retrier.unknown
                    return request.decode(response, decode)
                error = rejection
                retry_after = response.retry_after

            await async_sleep(retrier.record_failure(error, retry_after, self.has_new_token(error, authorization)))

    async def transact(self, transaction: Transaction, deadline: float | None = None) -> TransactionResult:
        return await self.execute(transaction.request, transaction.decode, deadline)

    def has_new_token(self, error: HoldfastError, rejected: bytes | None) -> bool:
        """Reads the token again if the error rejects it, and reports whether it has changed."""
        token = self.config.token
        if token is None or error.status != 401:
            return False
        if token.header() == rejected:
            token.reload()
        return token.header() != rejected

    async def open_stream(
        self, request: Request, node: Node, authorization: bytes | None, timeout: float
    ) -> AsyncExchange:
        """Begins a request on a connection of its own. The caller must pass the result to close_stream."""
        timeouts = {"connect": timeout, "write": timeout, "read": timeout}
        exchange = await self._begin(request, node, request.route, authorization, timeouts, self._connect(node))
        self._streams.add(exchange)
        if self._is_closed:
            exchange.interrupt()
        if exchange.response.status == 200 and exchange.response.is_from_holdfast:
            timeouts["read"] = MAX_WATCH_SILENCE  # httpcore looks the timeout up again when it begins the body
        return exchange

    async def close_stream(self, exchange: AsyncExchange) -> None:
        self._streams.discard(exchange)
        try:
            await exchange.aclose()
        finally:
            await exchange.connection.aclose()

    async def is_ready(self, node: Node) -> bool:
        request = Request("ready", None, Route.READY)
        try:
            response = await self._send(request, node, request.route, None, ATTEMPT_TIMEOUT, self.deadline())
        except HoldfastError:
            return False
        return response.status != 503

    async def aclose(self) -> None:
        self._is_closed = True
        for exchange in self._streams.copy():
            exchange.interrupt()
        for node in self.config.nodes:
            idle = self._idle_connections(node)
            while connection := _pop(idle):
                await connection.aclose()

    async def _send(
        self, request: Request, node: Node, target: str, authorization: bytes | None, silence: float, deadline: float
    ) -> Response:
        idle = self._idle_connections(node)
        while (connection := _pop(idle)) and connection.has_expired():
            await connection.aclose()
        connection = connection or self._connect(node)

        # A node that does not accept the connection has received nothing, so even a batch can leave it early.
        connect_timeout = silence
        if len(self.config.nodes) > 1 and (request.wait_until is not None or request.route is Route.BATCH):
            connect_timeout = min(silence, ATTEMPT_TIMEOUT)
        timeouts = {"connect": connect_timeout, "write": silence, "read": silence}

        exchange = await self._begin(request, node, target, authorization, timeouts, connection)
        try:
            await exchange.read_body(deadline)
            await exchange.aclose()
        except BaseException:
            await self.close_stream(exchange)
            raise

        if connection.is_available() and len(idle) < MAX_IDLE_CONNECTIONS and not self._is_closed:
            idle.append(connection)
        else:
            await connection.aclose()
        return exchange.response

    async def _begin(
        self,
        request: Request,
        node: Node,
        target: str,
        authorization: bytes | None,
        timeouts: dict[str, float],
        connection: httpcore2.AsyncHTTPConnection,
    ) -> AsyncExchange:
        if self._is_closed:
            raise Rejected(request.describe("the client is closed"))

        headers = [node.host_header, *request.headers]
        if authorization:
            headers.append((b"Authorization", authorization))
        if request.body is not None:
            headers.append((b"Content-Length", b"%d" % len(request.body)))

        origin = node.origin
        url = httpcore2.URL(scheme=origin.scheme, host=origin.host, port=origin.port, target=target.encode())
        raw = httpcore2.Request(
            request.method, url, headers=headers, content=request.body, extensions={"timeout": timeouts}
        )
        try:
            return AsyncExchange(request, node, connection, await connection.handle_async_request(raw))
        except BaseException as error:
            await connection.aclose()
            if isinstance(error, _NETWORK_ERRORS):
                raise _network_error(request, node, error) from error
            raise

    def _connect(self, node: Node) -> httpcore2.AsyncHTTPConnection:
        return httpcore2.AsyncHTTPConnection(node.origin, self.config.ssl_context, keepalive_expiry=IDLE_TIMEOUT)

    def _idle_connections(self, node: Node) -> list[httpcore2.AsyncHTTPConnection]:
        # After a fork, two processes would read each other's responses, so the child abandons the connections.
        current = async_owner()
        previous, idle = self._idle
        if previous != current:
            idle = {node: [] for node in self.config.nodes}
            self._idle = (current, idle)
        return idle[node]


def _pop(items: list[T]) -> T | None:
    try:
        return items.pop()
    except IndexError:  # a test for emptiness would race with other threads
        return None
