# The binaries of make kubernetes-test.
channels: [conda-forge]
dependencies:
  - kubernetes-server=1.34.3
  - kubernetes-node=1.34.3
  - kubernetes-client=1.34.3
  - kubernetes-helm=4.2.0
  - etcd=3.4.16
  - coredns=1.8.4
  - minio-server=2025.01.20.14.49.07
