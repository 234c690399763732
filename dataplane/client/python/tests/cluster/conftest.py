"""These tests need a cluster, which TestPython in scripts/clienttest starts. It has certificates."""

import os
import uuid

import pytest

import holdfast

from ..conftest import PATIENCE, Connect


def credentials() -> dict[str, str]:
    return {"ca_file": os.environ["HOLDFAST_TEST_CA"], "token_file": os.environ["HOLDFAST_TEST_TOKEN_FILE"]}


def nodes() -> str:
    return os.environ["HOLDFAST_TEST_NODES"]


def new_client() -> holdfast.Client:
    given = credentials()
    return holdfast.Client(nodes(), timeout=PATIENCE, ca_file=given["ca_file"], token_file=given["token_file"])


def new_async_client() -> holdfast.AsyncClient:
    given = credentials()
    return holdfast.AsyncClient(nodes(), timeout=PATIENCE, ca_file=given["ca_file"], token_file=given["token_file"])


@pytest.fixture
def store(connect: Connect) -> holdfast.Client:
    return connect(nodes(), **credentials())


@pytest.fixture
def p() -> str:
    """Returns a prefix that only this test uses."""
    return f"{uuid.uuid4().hex}/"
