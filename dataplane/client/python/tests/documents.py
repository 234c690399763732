"""The examples in the documentation."""

import re
from pathlib import Path

DOCS = Path(__file__).parents[4] / "docs/use"


def program(page: str) -> str:
    """Returns the Python blocks of a page as one program."""
    blocks = re.findall(r"^```python\n(.*?)^```", (DOCS / page).read_text(encoding="utf-8"), re.MULTILINE | re.DOTALL)
    assert blocks, f"{page} has no example"
    return "\n".join(blocks)
