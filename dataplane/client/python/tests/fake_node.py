"""A server that plays a script of responses, for the faults that real nodes do not produce on demand."""

import contextlib
import json
import socket
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

Step = Callable[[BaseHTTPRequestHandler], None]


@dataclass
class Received:
    path: str
    headers: Message
    body: bytes

    def json(self) -> Any:
        return json.loads(self.body)


@dataclass
class FakeNode:
    url: str
    requests: list[Received]


def reply(status: int, body: object = b"", **headers: str) -> Step:
    """Responds as a node. A body that is not bytes is sent as JSON."""
    data = body if isinstance(body, bytes) else json.dumps(body).encode()

    def step(handler: BaseHTTPRequestHandler) -> None:
        handler.send_response(status)
        for name, value in ({"Holdfast_Node": "n1", "Content_Length": str(len(data))} | headers).items():
            if value:
                handler.send_header(name.replace("_", "-"), value)
        handler.end_headers()
        handler.wfile.write(data)

    return step


def problem(status: int, code: str, **headers: str) -> Step:
    return reply(status, {"code": code, "detail": "as the test says"}, **headers)


def stream(*messages: object, then: Step | None = None) -> Step:
    """Sends the messages of a watch. The connection is closed afterwards, or after the step then."""
    lines = b"".join(m if isinstance(m, bytes) else json.dumps(m).encode() + b"\n" for m in messages)

    def step(handler: BaseHTTPRequestHandler) -> None:
        reply(200, lines, Content_Length="", Content_Type="application/x-ndjson", Connection="close")(handler)
        if then:
            then(handler)

    return step


def hang_up(handler: BaseHTTPRequestHandler) -> None:
    handler.close_connection = True


def stay_silent(handler: BaseHTTPRequestHandler) -> None:
    handler.rfile.read()  # this returns when the client closes the connection
    handler.close_connection = True


@contextlib.contextmanager
def fake_node(*steps: Step) -> Iterator[FakeNode]:
    """Serves one step for each request, and repeats the last one."""
    requests: list[Received] = []
    connections: list[socket.socket] = []

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def handle(self) -> None:
            connections.append(self.connection)
            with contextlib.suppress(ConnectionError):
                super().handle()

        def do_GET(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            requests.append(Received(self.path, self.headers, body))
            steps[min(len(requests), len(steps)) - 1](self)

        do_PUT = do_PATCH = do_DELETE = do_POST = do_GET  # noqa: N815

        def log_message(self, *_: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield FakeNode(f"http://127.0.0.1:{server.server_port}", requests)
        finally:
            server.shutdown()
            thread.join()
            for connection in connections:
                with contextlib.suppress(OSError):
                    connection.shutdown(socket.SHUT_RDWR)
