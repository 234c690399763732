"""The nodes and the credentials of a client.

Threads share these objects without a mutex, which a fork could copy while it is locked. Every update is one
assignment, and a lost update costs only one more attempt or one more reading of the token.
"""

import ipaddress
import logging
import os
import re
import ssl
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import TypeAlias
from urllib.parse import urlsplit

import httpcore2

FilePath: TypeAlias = str | os.PathLike[str]

AVOID_TIME = 5.0
TOKEN_MAX_AGE = 10.0

logger = logging.getLogger("holdfast")


class Node:
    """The address of a node, and whether calls should begin elsewhere."""

    def __init__(self, address: str, default_scheme: str) -> None:
        if "@" in address:  # the error below would quote the password
            raise ValueError("a node's address must not contain a user name or password")

        url = urlsplit(address if "://" in address else f"{default_scheme}://{address}")
        has_extras = url.path.strip("/") or url.query or url.fragment
        lacks_port = "://" not in address and url.port is None
        if url.scheme not in ("http", "https") or not url.hostname or has_extras or lacks_port:
            raise ValueError(f"node {address!r}: want HOST:PORT, http://HOST:PORT or https://HOST:PORT")

        self.url = f"{url.scheme}://{url.netloc}"
        self.uses_tls = url.scheme == "https"
        self.host = url.hostname
        self.host_header = (b"Host", url.netloc.encode("ascii"))
        port = (443 if self.uses_tls else 80) if url.port is None else url.port
        self.origin = httpcore2.Origin(url.scheme.encode(), url.hostname.encode("idna"), port)
        self.avoid_until = 0.0

    @property
    def is_local(self) -> bool:
        try:
            return ipaddress.ip_address(self.host).is_loopback
        except ValueError:
            return self.host == "localhost"

    def observe(self, is_healthy: bool) -> None:
        self.avoid_until = 0.0 if is_healthy else time.monotonic() + AVOID_TIME


class Token:
    """A bearer token, which is read again every 10 s and after a node has rejected it."""

    def __init__(self, source: Callable[[], str]) -> None:
        self._source = source
        self._header = self._read()
        self._read_at = time.monotonic()

    def header(self) -> bytes:
        if time.monotonic() - self._read_at > TOKEN_MAX_AGE:
            self.reload()
        return self._header

    def reload(self) -> None:
        self._read_at = time.monotonic()
        try:
            self._header = self._read()
        except Exception:  # an exception in the middle of a write would hide its outcome
            logger.warning("cannot read the token; keeping the previous one", exc_info=True)

    def _read(self) -> bytes:
        text = self._source().removeprefix("\ufeff").strip()
        if not re.fullmatch(r"[!-~]+", text):
            raise ValueError("not a token; want one line, as holdfast token create prints it")
        return b"Bearer " + text.encode()


class Config:
    """The validated arguments of a client."""

    def __init__(
        self,
        nodes: str | Iterable[str],
        token: str | Callable[[], str] | None,
        token_file: FilePath | None,
        ca_file: FilePath | None,
        ssl_context: ssl.SSLContext | None,
    ) -> None:
        if token is not None and token_file is not None:
            raise ValueError("pass either token or token_file")
        if ca_file is not None and ssl_context is not None:
            raise ValueError("pass either ca_file or ssl_context")

        wants_tls = ca_file is not None or ssl_context is not None
        has_token = token is not None or token_file is not None
        addresses = nodes.split(",") if isinstance(nodes, str) else nodes
        self.nodes = [Node(address.strip(), "https" if wants_tls else "http") for address in addresses]
        if not self.nodes:
            raise ValueError("no nodes: name at least one as HOST:PORT")
        for node in self.nodes:
            if wants_tls and not node.uses_tls:
                raise ValueError(f"{node.url}: certificates require https://")
            if has_token and not node.uses_tls and not node.is_local:
                raise ValueError(f"{node.url}: a token is sent only over https://, or to this machine")

        if ssl_context is None and any(node.uses_tls for node in self.nodes):
            ssl_context = ssl.create_default_context(cafile=ca_file)
        self.ssl_context = ssl_context

        self.token: Token | None = None
        if token_file is not None:
            path = Path(token_file).absolute()  # a daemon may change its directory
            self.token = Token(lambda: path.read_text(encoding="utf-8"))
        elif isinstance(token, str):
            self.token = Token(lambda: token)
        elif token is not None:
            self.token = Token(token)

    def choose_nodes(self, may_probe: bool) -> list[Node]:
        """Returns the nodes in the order in which a call tries them. Those that have failed come last.

        When such a node has been avoided for long enough, one call tries it first. Because that probe may fail, it
        requires a call that can be repeated elsewhere.
        """
        now = time.monotonic()
        ordered = sorted(self.nodes, key=lambda node: node.avoid_until)
        for node in self.nodes:
            if not node.avoid_until:
                break
            if may_probe and node.avoid_until <= now:
                node.avoid_until = now + AVOID_TIME
                ordered.remove(node)
                return [node, *ordered]
        return ordered
