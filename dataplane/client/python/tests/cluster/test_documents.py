import re
import subprocess
import sys

import pytest

from holdfast import op

from ..documents import program
from .conftest import credentials, new_client, nodes

EXAMPLE_PREFIXES = ["greeting", "session/", "stock/", "orders/", "flags/", "visits", "report"]


@pytest.mark.parametrize("page", ["python.md", "clients.md"])
def test_examples_print_what_their_comments_say(page: str) -> None:
    with new_client() as store:  # an earlier run may have used the same cluster
        store.batch(op.delete(item.key) for prefix in EXAMPLE_PREFIXES for item in store.list(prefix))

    given = credentials()
    source = (
        program(page)
        .replace('["n1.example.com:7070", "n2.example.com:7070"]', repr(nodes()))
        .replace('"ca.crt"', repr(given["ca_file"]))
        .replace('"token.txt"', repr(given["token_file"]))
        .replace('["127.0.0.1:7070"]', f"{nodes()!r}, **{given!r}")
    )
    printed = subprocess.run([sys.executable, "-c", source], stdout=subprocess.PIPE, text=True, check=True).stdout
    assert printed.splitlines() == re.findall(r"print\(.*\)  # (.*)", source)
