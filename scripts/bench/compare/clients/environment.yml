# The Python libraries and the Valkey server of make compare WHAT=libraries and WHAT=locks.
# The nightly tests of docs/use/migrate.md use Valkey, etcd and Consul.
channels: [conda-forge]
dependencies:
  - python=3.12
  - redis-py=7.4.0
  - limits=5.8.0
  - django=6.0.3
  - django-redis=6.0.0
  - flask-caching=2.3.1
  - flask-session=0.8.0
  - valkey-server=9.1.0
  - etcd=3.4.16
  - consul=1.7.3
