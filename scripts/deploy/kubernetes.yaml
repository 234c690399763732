# Three coordinators and three nodes, without TLS and without access control: for a network that you trust.
# Replace holdfast:latest by the image in your registry. docs/operate/containers.md explains the settings.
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
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: holdfast}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: holdfast}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: coordinator}
spec:
  serviceName: holdfast-peers
  replicas: 3
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: holdfast, part: coordinator}}
  template:
    metadata: {labels: {app: holdfast, part: coordinator}}
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 65532 # the image's user may write to the volume
        fsGroupChangePolicy: OnRootMismatch # the server's files keep their modes
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: coordinator
          image: holdfast:latest
          securityContext: {readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
          args:
            - coordinator
            - --id=$(POD)
            - --data-dir=/data/holdfast
            - --http-addr=0.0.0.0:7080
            - --peer-addr=0.0.0.0:7081
            - --insecure
            - --advertise-http-addr=$(POD).holdfast-peers:7080
            - --advertise-peer-addr=$(POD).holdfast-peers:7081
            - --initial-cluster=coordinator-0=coordinator-0.holdfast-peers:7081,coordinator-1=coordinator-1.holdfast-peers:7081,coordinator-2=coordinator-2.holdfast-peers:7081
          startupProbe: {httpGet: {path: /startupz, port: 7080}, periodSeconds: 1, failureThreshold: 300}
          readinessProbe: {httpGet: {path: /readyz, port: 7080}, periodSeconds: 2, failureThreshold: 2}
          livenessProbe: {httpGet: {path: /livez, port: 7080}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
          volumeMounts:
            - {name: data, mountPath: /data}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: node}
spec:
  serviceName: holdfast-peers
  replicas: 3
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: holdfast, part: node}}
  template:
    metadata: {labels: {app: holdfast, part: node}}
    spec:
      terminationGracePeriodSeconds: 30 # longer than shutdown-delay and shutdown-timeout together
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 65532 # the image's user may write to the volume
        fsGroupChangePolicy: OnRootMismatch # the server's files keep their modes
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: node
          image: holdfast:latest
          securityContext: {readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
          args:
            - node
            - --id=$(POD)
            - --data-dir=/data/holdfast
            - --http-addr=0.0.0.0:7070
            - --peer-addr=0.0.0.0:7071
            - --redis-addr=0.0.0.0:6379
            - --insecure
            - --advertise-http-addr=$(POD).holdfast-peers:7070
            - --advertise-peer-addr=$(POD).holdfast-peers:7071
            - --allowed-hosts=holdfast
            - --coordinators=coordinator-0.holdfast-peers:7081,coordinator-1.holdfast-peers:7081,coordinator-2.holdfast-peers:7081
            - --shutdown-delay=5s
          startupProbe: {httpGet: {path: /startupz, port: 7070}, periodSeconds: 1, failureThreshold: 300}
          readinessProbe: {httpGet: {path: /readyz, port: 7070}, periodSeconds: 2, failureThreshold: 2}
          livenessProbe: {httpGet: {path: /livez, port: 7070}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
          volumeMounts:
            - {name: data, mountPath: /data}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 20Gi}}}
