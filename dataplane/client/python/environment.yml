# The tools that check the Python client, on the oldest Python that it supports.
channels:
  - conda-forge
dependencies:
  - python=3.11
  - httpcore2=2.13.1
  - anyio=4.15.1
  - pytest=9.1.1
  - mypy=2.3.0
  - ruff=0.16.9
  - flit-core=4.0.2
  - pip
