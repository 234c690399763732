# A release has three coordinators and its nodes. Each release needs a namespace of its own.
# https://github.com/holdfast-io/holdfast/blob/main/docs/operate/containers.md

image:
  name: holdfast:latest # with your registry and tag
  pullPolicy: IfNotPresent
  pullSecrets: [] # names of secrets

# Run "holdfast drain" for each surplus node before you lower the number.
nodes: 3

# Without trial, each node needs a machine of its own, and so does each coordinator.
# With it, pods may share machines, and request almost no resources.
trial: false

# Kubernetes does not let these values change after the installation.
storage:
  className: "" # empty: the default class
  node: 20Gi
  coordinator: 1Gi

# A node lowers its memory budgets to fit the limit. Redis scripts need a limit of at least 512Mi.
resources:
  node:
    requests: {cpu: 500m, memory: 2Gi}
    limits: {memory: 2Gi}
  coordinator:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 1Gi}

# The zone of a machine is its label topology.kubernetes.io/zone.
zones:
  lookup: true # each node reads its machine's label; this needs a ClusterRole
  required: false # true: a pod waits for a machine that keeps the zones balanced

# Certificates also enable tokens and roles. Without them, every client can delete all keys and all backups.
tls:
  source: "" # cert-manager, secrets or none. Only a trial may leave it empty, which means none
  clusterName: holdfast # the name in the certificates
  issuerRef: {} # for cert-manager: {kind, name}. Empty: the chart creates a CA

# The policy reserves the peer ports for the servers. It requires a network plugin that enforces policies.
networkPolicy:
  enabled: true
  # Who may connect to the HTTP and Redis ports besides the pods of this namespace, as "from" entries of a NetworkPolicy.
  # Empty: everyone if the cluster has TLS, and otherwise no further client.
  clients: []

backups:
  url: "" # s3://BUCKET/PREFIX. Empty: the chart leaves the schedule alone
  every: 24h
  changesEvery: "" # such as 10s: a continuous backup, for point-in-time restores and standbys
  keep: 48
  keepDaily: 0
  keepWeekly: 0
  secret: "" # a secret with any of AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, ca.crt and backup.key
  encrypted: false # true: encrypt with backup.key
  serviceAccountAnnotations: {} # for an IAM role instead of keys

monitoring:
  enabled: false # a PodMonitor and alerts for the Prometheus Operator, and a dashboard for Grafana's sidecar
  labels: {} # the labels by which your Prometheus selects them

# More names by which clients call the nodes, such as that of a load balancer.
hosts: []

# More flags, without the dashes: {log-format: json}, or {partitions: 1024}.
flags:
  node: {}
  coordinator: {}
