{{- /* Names, selectors, peer addresses and volume claims must never change, or existing clusters cannot upgrade. */}}
{{- $secure := include "holdfast.secure" . }}
{{- $room := include "holdfast.room" . | int }}
{{- $backups := .Values.backups }}
{{- $peers := list }}
{{- $members := list }}
{{- range until 3 }}
{{- $peers = append $peers (printf "coordinator-%d.holdfast-peers:7081" .) }}
{{- $members = append $members (printf "coordinator-%d=%s" . (last $peers)) }}
{{- end }}

{{- range $part := list "coordinator" "node" }}
{{- $isNode := eq $part "node" }}
{{- $port := ternary 7070 7080 $isNode }}
{{- $address := printf "$(POD).holdfast-peers.$(NAMESPACE).svc:%d" $port }}
{{- $labels := printf "{app: holdfast, part: %s}" $part }}
{{- $container := include "holdfast.container" (dict "root" $ "part" $part) }}
{{- $looksUpZone := and $isNode $.Values.zones.lookup }}
{{- $scheme := ternary "HTTP" "HTTPS" (empty $secure) }}

{{- $flags := dict
  "id" "$(POD)"
  "data-dir" "/data/holdfast"
  "http-addr" (printf "0.0.0.0:%d" $port)
  "peer-addr" (printf "0.0.0.0:%d" (add1 $port))
  "advertise-http-addr" $address
  "advertise-peer-addr" (printf "$(POD).holdfast-peers:%d" (add1 $port)) }}
{{- if $isNode }}
{{- $_ := merge $flags (dict
  "coordinators" (join "," $peers)
  "redis-addr" "0.0.0.0:6379"
  "allowed-hosts" (prepend $.Values.hosts (include "holdfast.serviceHosts" "$(NAMESPACE)") | join ",")
  "cluster-size" $room
  "shutdown-delay" "5s") }}
{{- else }}
{{- $_ := set $flags "initial-cluster" (join "," $members) }}
{{- end }}
{{- if $secure }}
{{- $_ := set $flags "cluster-name" $.Values.tls.clusterName }}
{{- else }}
{{- $_ := set $flags "insecure" true }}
{{- end }}
{{- if $looksUpZone }}
{{- $_ := set $flags "config" "/data/zone.yaml" }}
{{- end }}
{{- $flags = mergeOverwrite $flags (get $.Values.flags $part) }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget # a machine may have a coordinator and a node, so one budget for both would block its drain
metadata: {name: holdfast-{{ $part }}}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {{ $labels }}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: {{ $part }}}
spec:
  serviceName: holdfast-peers
  replicas: {{ ternary (int $.Values.nodes) 3 $isNode }}
  podManagementPolicy: Parallel # no server is ready alone
  selector: {matchLabels: {{ $labels }}}
  template:
    metadata: {labels: {{ $labels }}}
    spec:
      {{- include "holdfast.podSecurity" $ | nindent 6 }}
      terminationGracePeriodSeconds: 30 # longer than shutdown-delay and shutdown-timeout together
      affinity:
        podAntiAffinity:
          {{- $sameMachine := printf "{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: %s}}" $labels }}
          {{- if $.Values.trial }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - {weight: 100, podAffinityTerm: {{ $sameMachine }}}
          {{- else }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - {{ $sameMachine }}
          {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ ternary "DoNotSchedule" "ScheduleAnyway" $.Values.zones.required }}
          labelSelector: {matchLabels: {{ $labels }}}
      {{- if $looksUpZone }}
      initContainers:
        - name: zone # the downward API does not have the labels of a machine
          {{- $container | nindent 10 }}
          env:
            - {name: MACHINE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
          args: [kubernetes-zone, $(MACHINE), /data/zone.yaml]
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: account, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
      {{- end }}
      containers:
        - name: {{ $part }}
          {{- $container | nindent 10 }}
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: HOLDFAST_MACHINE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: HOLDFAST_SERVER, value: {{ quote $address }}} # for kubectl exec
            {{- if $secure }}
            - {name: HOLDFAST_CERTS_DIR, value: /certs/$(POD)}
            {{- end }}
            {{- if $backups.secret }}
            {{- include "holdfast.backupEnv" $backups | nindent 12 }}
            {{- end }}
          args:
            - {{ $part }}
            {{- range $name, $value := $flags }}
            - {{ printf "--%s=%s" $name (ternary $value (toJson $value) (kindIs "string" $value)) | toYaml }}
            {{- end }}
          ports:
            - {name: http, containerPort: {{ $port }}}
          startupProbe: {httpGet: {path: /startupz, port: {{ $port }}, scheme: {{ $scheme }}}, periodSeconds: 1, failureThreshold: 300}
          readinessProbe: {httpGet: {path: /readyz, port: {{ $port }}, scheme: {{ $scheme }}}, periodSeconds: 2, failureThreshold: 2}
          livenessProbe: {httpGet: {path: /livez, port: {{ $port }}, scheme: {{ $scheme }}}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
          volumeMounts: # /tmp is a volume of the image: kubectl drain rejects a pod with an emptyDir
            - {name: data, mountPath: /data}
            {{- if $secure }}
            - {name: certs, mountPath: /certs, readOnly: true}
            {{- end }}
            {{- if $backups.secret }}
            - {name: backups, mountPath: /backups, readOnly: true}
            {{- end }}
      {{- if or $looksUpZone $secure $backups.secret }}
      volumes:
        {{- if $looksUpZone }}
        - name: account
          projected:
            sources:
              - serviceAccountToken: {path: token}
              - configMap: {name: kube-root-ca.crt}
        {{- end }}
        {{- if $secure }}
        - name: certs # all pods share this template, and a subPath would not get renewed certificates
          projected:
            defaultMode: 0440
            sources:
              {{- range $i := until (ternary $room 3 $isNode) }}
              {{- $pod := printf "%s-%d" $part $i }}
              - secret:
                  name: holdfast-{{ $pod }}
                  optional: {{ ge $i 3 }}
                  items: [{key: ca.crt, path: {{ $pod }}/ca.crt}, {key: tls.crt, path: {{ $pod }}/node.crt}, {key: tls.key, path: {{ $pod }}/node.key}]
              {{- if not $isNode }}
              - secret:
                  name: holdfast-admin
                  optional: true # only commands need it
                  items: [{key: tls.crt, path: {{ $pod }}/client.crt}, {key: tls.key, path: {{ $pod }}/client.key}]
              {{- end }}
              {{- end }}
        {{- end }}
        {{- if $backups.secret }}
        {{- include "holdfast.backupVolume" $backups | nindent 8 }}
        {{- end }}
      {{- end }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $.Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources: {requests: {storage: {{ get $.Values.storage $part }}}}
{{- end }}
