import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from typing import Any

import pytest

import holdfast

from .blocking import asyncio_client

Connect = Callable[..., holdfast.Client]

# PATIENCE limits the waits that should end at once.
PATIENCE = 60


@pytest.fixture(params=["blocking", "asyncio"])
def connect(request: pytest.FixtureRequest) -> Iterator[Connect]:
    """Creates clients with each of the two interfaces, and closes them after the test."""
    create = holdfast.Client if request.param == "blocking" else asyncio_client
    with ExitStack() as clients:

        def connect(nodes: Any, **options: Any) -> holdfast.Client:
            return clients.enter_context(create(nodes, **{"timeout": PATIENCE} | options))

        yield connect


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline, "the condition has not come true"
        time.sleep(0.01)
