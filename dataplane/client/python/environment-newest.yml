# The newest Python, which runs the client's tests too. The libraries have the same versions as in environment.yml.
channels:
  - conda-forge
dependencies:
  - python=3.15
  - httpcore2=2.13.1
  - anyio=4.15.1
  - pytest=9.1.1
