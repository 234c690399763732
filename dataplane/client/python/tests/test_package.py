import subprocess
import sys
from pathlib import Path

from .documents import program

PROJECT = Path(__file__).parents[1]


def test_installed_package_gives_examples_strict_types(tmp_path: Path) -> None:
    python = [sys.executable, "-m"]
    install = ["pip", "install", "--quiet", "--no-index", "--no-deps", "--no-build-isolation", "--target", "site"]
    subprocess.run([*python, *install, PROJECT], cwd=tmp_path, check=True)

    for page in "python", "clients":
        (tmp_path / f"{page}_example.py").write_text(program(f"{page}.md"), encoding="utf-8")
    command = [*python, "mypy", "--strict", "python_example.py", "clients_example.py"]
    subprocess.run(command, cwd=tmp_path, env={"PYTHONPATH": "site"}, check=True)
