# /etc/holdfast/holdfast.yaml: the settings of holdfast-coordinator.service and holdfast-node.service.
# The keys are the flags that "holdfast coordinator --help" and "holdfast node --help" list.
#
# This is the first of three machines. Change the IDs, the addresses and the cluster's name.
# The servers do not start until their certificates are there: see docs/operate/install.md.

coordinator:
  id: c1
  http-addr: 10.0.0.1:7080
  peer-addr: 10.0.0.1:7081
  initial-cluster: {c1: 10.0.0.1:7081, c2: 10.0.0.2:7081, c3: 10.0.0.3:7081}
  cluster-name: shop
  certs-dir: /etc/holdfast/coordinator
  data-dir: /var/lib/holdfast/coordinator
  # audit-log: /var/log/holdfast/coordinator/audit.log

node:
  id: n1
  http-addr: 10.0.0.1:7070
  peer-addr: 10.0.0.1:7071
  # redis-addr: 10.0.0.1:6379
  coordinators: [10.0.0.1:7081, 10.0.0.2:7081, 10.0.0.3:7081]
  cluster-name: shop
  certs-dir: /etc/holdfast/node
  data-dir: /var/lib/holdfast/node
  # audit-log: /var/log/holdfast/node/audit.log
