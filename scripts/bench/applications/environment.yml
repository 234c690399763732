# The binaries of make applications. docs/use/redis.md lists these versions.
channels: [conda-forge]
dependencies:
  - gitea=1.25.5
  - oauth2-proxy=7.15.1
  - seaweedfs=4.18
  - valkey-server=9.1.0
