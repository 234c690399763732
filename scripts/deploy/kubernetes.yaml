# Three coordinators and three nodes, with TLS and access control. The pods wait for their secrets, so create those first:
#     holdfast bundle create holdfast --kubernetes NAMESPACE
# Replace holdfast:latest by the image in your registry. docs/operate/containers.md has the steps, also for
# a cluster that already runs without TLS, whose rolling update this file would stall.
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
            - {name: HOLDFAST_CERTS_DIR, value: /certs/$(POD)}
          args:
            - coordinator
            - --advertise-http-addr=$(POD).holdfast-peers.$(NAMESPACE).svc:7080
            - --advertise-peer-addr=$(POD).holdfast-peers:7081
            - --cluster-name=holdfast
            - --data-dir=/data/holdfast
            - --http-addr=0.0.0.0:7080
            - --id=$(POD)
            - --initial-cluster=coordinator-0=coordinator-0.holdfast-peers:7081,coordinator-1=coordinator-1.holdfast-peers:7081,coordinator-2=coordinator-2.holdfast-peers:7081
            - --peer-addr=0.0.0.0:7081
          ports:
            - {name: http, containerPort: 7080}
          startupProbe: {httpGet: {path: /startupz, port: 7080, scheme: HTTPS}, periodSeconds: 1, failureThreshold: 300}
          readinessProbe: {httpGet: {path: /readyz, port: 7080, scheme: HTTPS}, periodSeconds: 2, failureThreshold: 2}
          livenessProbe: {httpGet: {path: /livez, port: 7080, scheme: HTTPS}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
          volumeMounts: # /tmp is a volume of the image: kubectl drain rejects a pod with an emptyDir
            - {name: data, mountPath: /data}
            - {name: certs, mountPath: /certs, readOnly: true}
      volumes:
        - name: certs # all pods share this template, and a subPath would not get renewed certificates
          projected:
            defaultMode: 0440
            sources:
              - secret:
                  name: holdfast-coordinator-0
                  optional: false
                  items: [{key: ca.crt, path: coordinator-0/ca.crt}, {key: tls.crt, path: coordinator-0/node.crt}, {key: tls.key, path: coordinator-0/node.key}]
              - secret:
                  name: holdfast-admin
                  optional: true # only commands need it
                  items: [{key: tls.crt, path: coordinator-0/client.crt}, {key: tls.key, path: coordinator-0/client.key}]
              - secret:
                  name: holdfast-coordinator-1
                  optional: false
                  items: [{key: ca.crt, path: coordinator-1/ca.crt}, {key: tls.crt, path: coordinator-1/node.crt}, {key: tls.key, path: coordinator-1/node.key}]
              - secret:
                  name: holdfast-admin
                  optional: true # only commands need it
                  items: [{key: tls.crt, path: coordinator-1/client.crt}, {key: tls.key, path: coordinator-1/client.key}]
              - secret:
                  name: holdfast-coordinator-2
                  optional: false
                  items: [{key: ca.crt, path: coordinator-2/ca.crt}, {key: tls.crt, path: coordinator-2/node.crt}, {key: tls.key, path: coordinator-2/node.key}]
              - secret:
                  name: holdfast-admin
                  optional: true # only commands need it
                  items: [{key: tls.crt, path: coordinator-2/client.crt}, {key: tls.key, path: coordinator-2/client.key}]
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
            - {name: HOLDFAST_CERTS_DIR, value: /certs/$(POD)}
          args:
            - node
            - --advertise-http-addr=$(POD).holdfast-peers.$(NAMESPACE).svc:7070
            - --advertise-peer-addr=$(POD).holdfast-peers:7071
            - --allowed-hosts=holdfast,holdfast.$(NAMESPACE),holdfast.$(NAMESPACE).svc,holdfast.$(NAMESPACE).svc.cluster.local
            - --cluster-name=holdfast
            - --cluster-size=20
            - --coordinators=coordinator-0.holdfast-peers:7081,coordinator-1.holdfast-peers:7081,coordinator-2.holdfast-peers:7081
            - --data-dir=/data/holdfast
            - --http-addr=0.0.0.0:7070
            - --id=$(POD)
            - --peer-addr=0.0.0.0:7071
            - --redis-addr=0.0.0.0:6379
            - --shutdown-delay=5s
          ports:
            - {name: http, containerPort: 7070}
          startupProbe: {httpGet: {path: /startupz, port: 7070, scheme: HTTPS}, periodSeconds: 1, failureThreshold: 300}
          readinessProbe: {httpGet: {path: /readyz, port: 7070, scheme: HTTPS}, periodSeconds: 2, failureThreshold: 2}
          livenessProbe: {httpGet: {path: /livez, port: 7070, scheme: HTTPS}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
          volumeMounts: # /tmp is a volume of the image: kubectl drain rejects a pod with an emptyDir
            - {name: data, mountPath: /data}
            - {name: certs, mountPath: /certs, readOnly: true}
      volumes:
        - name: certs # all pods share this template, and a subPath would not get renewed certificates
          projected:
            defaultMode: 0440
            sources:
              - secret:
                  name: holdfast-node-0
                  optional: false
                  items: [{key: ca.crt, path: node-0/ca.crt}, {key: tls.crt, path: node-0/node.crt}, {key: tls.key, path: node-0/node.key}]
              - secret:
                  name: holdfast-node-1
                  optional: false
                  items: [{key: ca.crt, path: node-1/ca.crt}, {key: tls.crt, path: node-1/node.crt}, {key: tls.key, path: node-1/node.key}]
              - secret:
                  name: holdfast-node-2
                  optional: false
                  items: [{key: ca.crt, path: node-2/ca.crt}, {key: tls.crt, path: node-2/node.crt}, {key: tls.key, path: node-2/node.key}]
              - secret:
                  name: holdfast-node-3
                  optional: true
                  items: [{key: ca.crt, path: node-3/ca.crt}, {key: tls.crt, path: node-3/node.crt}, {key: tls.key, path: node-3/node.key}]
              - secret:
                  name: holdfast-node-4
                  optional: true
                  items: [{key: ca.crt, path: node-4/ca.crt}, {key: tls.crt, path: node-4/node.crt}, {key: tls.key, path: node-4/node.key}]
              - secret:
                  name: holdfast-node-5
                  optional: true
                  items: [{key: ca.crt, path: node-5/ca.crt}, {key: tls.crt, path: node-5/node.crt}, {key: tls.key, path: node-5/node.key}]
              - secret:
                  name: holdfast-node-6
                  optional: true
                  items: [{key: ca.crt, path: node-6/ca.crt}, {key: tls.crt, path: node-6/node.crt}, {key: tls.key, path: node-6/node.key}]
              - secret:
                  name: holdfast-node-7
                  optional: true
                  items: [{key: ca.crt, path: node-7/ca.crt}, {key: tls.crt, path: node-7/node.crt}, {key: tls.key, path: node-7/node.key}]
              - secret:
                  name: holdfast-node-8
                  optional: true
                  items: [{key: ca.crt, path: node-8/ca.crt}, {key: tls.crt, path: node-8/node.crt}, {key: tls.key, path: node-8/node.key}]
              - secret:
                  name: holdfast-node-9
                  optional: true
                  items: [{key: ca.crt, path: node-9/ca.crt}, {key: tls.crt, path: node-9/node.crt}, {key: tls.key, path: node-9/node.key}]
              - secret:
                  name: holdfast-node-10
                  optional: true
                  items: [{key: ca.crt, path: node-10/ca.crt}, {key: tls.crt, path: node-10/node.crt}, {key: tls.key, path: node-10/node.key}]
              - secret:
                  name: holdfast-node-11
                  optional: true
                  items: [{key: ca.crt, path: node-11/ca.crt}, {key: tls.crt, path: node-11/node.crt}, {key: tls.key, path: node-11/node.key}]
              - secret:
                  name: holdfast-node-12
                  optional: true
                  items: [{key: ca.crt, path: node-12/ca.crt}, {key: tls.crt, path: node-12/node.crt}, {key: tls.key, path: node-12/node.key}]
              - secret:
                  name: holdfast-node-13
                  optional: true
                  items: [{key: ca.crt, path: node-13/ca.crt}, {key: tls.crt, path: node-13/node.crt}, {key: tls.key, path: node-13/node.key}]
              - secret:
                  name: holdfast-node-14
                  optional: true
                  items: [{key: ca.crt, path: node-14/ca.crt}, {key: tls.crt, path: node-14/node.crt}, {key: tls.key, path: node-14/node.key}]
              - secret:
                  name: holdfast-node-15
                  optional: true
                  items: [{key: ca.crt, path: node-15/ca.crt}, {key: tls.crt, path: node-15/node.crt}, {key: tls.key, path: node-15/node.key}]
              - secret:
                  name: holdfast-node-16
                  optional: true
                  items: [{key: ca.crt, path: node-16/ca.crt}, {key: tls.crt, path: node-16/node.crt}, {key: tls.key, path: node-16/node.key}]
              - secret:
                  name: holdfast-node-17
                  optional: true
                  items: [{key: ca.crt, path: node-17/ca.crt}, {key: tls.crt, path: node-17/node.crt}, {key: tls.key, path: node-17/node.key}]
              - secret:
                  name: holdfast-node-18
                  optional: true
                  items: [{key: ca.crt, path: node-18/ca.crt}, {key: tls.crt, path: node-18/node.crt}, {key: tls.key, path: node-18/node.key}]
              - secret:
                  name: holdfast-node-19
                  optional: true
                  items: [{key: ca.crt, path: node-19/ca.crt}, {key: tls.crt, path: node-19/node.crt}, {key: tls.key, path: node-19/node.key}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 20Gi}}
