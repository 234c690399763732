# Three coordinators and three nodes, without TLS and without access control: for a network that you trust.
# Every client can delete all keys and backups, so the NetworkPolicy admits only the pods of this namespace.
# Replace holdfast:latest by the image in your registry. docs/operate/containers.md explains the settings.
# make manifest generates this file from the Helm chart.
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: holdfast}
spec:
  podSelector: {matchLabels: {app: holdfast}}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 7071}, {port: 7081}] # replication and Raft
      from:
        - podSelector: {matchLabels: {app: holdfast}}
    - ports: [{port: 7070}, {port: 7080}, {port: 6379}, {port: 16379}] # clients, operators and Prometheus
      from:
        - podSelector: {}
---
apiVersion: policy/v1
kind: PodDisruptionBudget # a machine may have a coordinator and a node, so one budget for both would block its drain
metadata: {name: holdfast-coordinator}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: holdfast, part: coordinator}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget # a machine may have a coordinator and a node, so one budget for both would block its drain
metadata: {name: holdfast-node}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: holdfast, part: node}}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: holdfast
---
apiVersion: v1
kind: Service # the names by which the processes find each other
metadata: {name: holdfast-peers}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # a process is ready only after others have reached it
  selector: {app: holdfast}
---
apiVersion: v1
kind: Service # for clients
metadata: {name: holdfast}
spec:
  selector: {app: holdfast, part: node}
  ports:
    - {name: http, port: 7070}
    - {name: redis, port: 6379}
    - {name: redis-cluster, port: 16379}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: coordinator}
spec:
  serviceName: holdfast-peers
  replicas: 3
  podManagementPolicy: Parallel # no server is ready alone
  selector: {matchLabels: {app: holdfast, part: coordinator}}
  template:
    metadata: {labels: {app: holdfast, part: coordinator}}
    spec:
      serviceAccountName: holdfast
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 65532 # the image's user may write to the volume, and read the secrets
        fsGroupChangePolicy: OnRootMismatch # the server's files keep their modes
        seccompProfile: {type: RuntimeDefault}
      terminationGracePeriodSeconds: 30 # longer than shutdown-delay and shutdown-timeout together
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: holdfast, part: coordinator}}}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {app: holdfast, part: coordinator}}
      containers:
        - name: coordinator
          image: "holdfast:latest"
          imagePullPolicy: IfNotPresent
          securityContext: {readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 100m
              memory: 256Mi
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: HOLDFAST_MACHINE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: HOLDFAST_SERVER, value: "$(POD).holdfast-peers.$(NAMESPACE).svc:7080"} # for kubectl exec
          args:
            - coordinator
            - --advertise-http-addr=$(POD).holdfast-peers.$(NAMESPACE).svc:7080
            - --advertise-peer-addr=$(POD).holdfast-peers:7081
            - --data-dir=/data/holdfast
            - --http-addr=0.0.0.0:7080
            - --id=$(POD)
            - --initial-cluster=coordinator-0=coordinator-0.holdfast-peers:7081,coordinator-1=coordinator-1.holdfast-peers:7081,coordinator-2=coordinator-2.holdfast-peers:7081
            - --insecure=true
            - --peer-addr=0.0.0.0:7081
          ports:
            - {name: http, containerPort: 7080}
          startupProbe: {httpGet: {path: /startupz, port: 7080, scheme: HTTP}, periodSeconds: 1, failureThreshold: 300}
          readinessProbe: {httpGet: {path: /readyz, port: 7080, scheme: HTTP}, periodSeconds: 2, failureThreshold: 2}
          livenessProbe: {httpGet: {path: /livez, port: 7080, scheme: HTTP}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
          volumeMounts: # /tmp is a volume of the image: kubectl drain rejects a pod with an emptyDir
            - {name: data, mountPath: /data}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 1Gi}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: node}
spec:
  serviceName: holdfast-peers
  replicas: 3
  podManagementPolicy: Parallel # no server is ready alone
  selector: {matchLabels: {app: holdfast, part: node}}
  template:
    metadata: {labels: {app: holdfast, part: node}}
    spec:
      serviceAccountName: holdfast
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 65532 # the image's user may write to the volume, and read the secrets
        fsGroupChangePolicy: OnRootMismatch # the server's files keep their modes
        seccompProfile: {type: RuntimeDefault}
      terminationGracePeriodSeconds: 30 # longer than shutdown-delay and shutdown-timeout together
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: holdfast, part: node}}}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {app: holdfast, part: node}}
      containers:
        - name: node
          image: "holdfast:latest"
          imagePullPolicy: IfNotPresent
          securityContext: {readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: 500m
              memory: 2Gi
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: HOLDFAST_MACHINE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: HOLDFAST_SERVER, value: "$(POD).holdfast-peers.$(NAMESPACE).svc:7070"} # for kubectl exec
          args:
            - node
            - --advertise-http-addr=$(POD).holdfast-peers.$(NAMESPACE).svc:7070
            - --advertise-peer-addr=$(POD).holdfast-peers:7071
            - --allowed-hosts=holdfast,holdfast.$(NAMESPACE),holdfast.$(NAMESPACE).svc,holdfast.$(NAMESPACE).svc.cluster.local
            - --cluster-size=20
            - --coordinators=coordinator-0.holdfast-peers:7081,coordinator-1.holdfast-peers:7081,coordinator-2.holdfast-peers:7081
            - --data-dir=/data/holdfast
            - --http-addr=0.0.0.0:7070
            - --id=$(POD)
            - --insecure=true
            - --peer-addr=0.0.0.0:7071
            - --redis-addr=0.0.0.0:6379
            - --shutdown-delay=5s
          ports:
            - {name: http, containerPort: 7070}
          startupProbe: {httpGet: {path: /startupz, port: 7070, scheme: HTTP}, periodSeconds: 1, failureThreshold: 300}
          readinessProbe: {httpGet: {path: /readyz, port: 7070, scheme: HTTP}, periodSeconds: 2, failureThreshold: 2}
          livenessProbe: {httpGet: {path: /livez, port: 7070, scheme: HTTP}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
          volumeMounts: # /tmp is a volume of the image: kubectl drain rejects a pod with an emptyDir
            - {name: data, mountPath: /data}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 20Gi}}
