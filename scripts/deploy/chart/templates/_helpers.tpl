{{/* holdfast.secure is empty without TLS. Outside a trial, it fails unless the user has made that choice. */}}
{{- define "holdfast.secure" -}}
{{- if not (or .Values.tls.source .Values.trial) }}
{{- fail (print
  "choose tls.source: cert-manager, secrets or none. With none, every client can delete all keys and backups, "
  "so clients in other namespaces must be listed in networkPolicy.clients") }}
{{- end -}}
{{ if has .Values.tls.source (list "secrets" "cert-manager") }}true{{ end }}
{{- end }}

{{/*
holdfast.room is the number of nodes, rounded up to a multiple of 20. The pods' template depends on it and not on
the number itself, so that scaling rarely restarts a pod.
*/}}
{{- define "holdfast.room" -}}
{{ mul 20 (div (add .Values.nodes 19) 20) }}
{{- end }}

{{/* holdfast.serviceHosts lists the names of the clients' service in a namespace, with commas. */}}
{{- define "holdfast.serviceHosts" -}}
holdfast,holdfast.{{ . }},holdfast.{{ . }}.svc,holdfast.{{ . }}.svc.cluster.local
{{- end }}

{{- define "holdfast.podSecurity" -}}
serviceAccountName: holdfast
automountServiceAccountToken: false
enableServiceLinks: false
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
securityContext:
  runAsNonRoot: true
  fsGroup: 65532 # the image's user may write to the volume, and read the secrets
  fsGroupChangePolicy: OnRootMismatch # the server's files keep their modes
  seccompProfile: {type: RuntimeDefault}
{{- end }}

{{/* holdfast.container has what all containers share. It takes the root and the part whose resources apply. */}}
{{- define "holdfast.container" -}}
{{- $values := .root.Values }}
{{- $resources := deepCopy (get $values.resources .part) }}
{{- if $values.trial }}
{{- $_ := set $resources "requests" (dict "cpu" "50m" "memory" "128Mi") }}
{{- end -}}
image: {{ quote $values.image.name }}
imagePullPolicy: {{ $values.image.pullPolicy }}
securityContext: {readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
resources:
  {{- toYaml $resources | nindent 2 }}
{{- end }}

{{/* holdfast.backupEnv and holdfast.backupVolume give a container the content of backups.secret. */}}
{{- define "holdfast.backupEnv" -}}
- {name: AWS_ACCESS_KEY_ID, valueFrom: {secretKeyRef: {name: {{ quote .secret }}, key: AWS_ACCESS_KEY_ID, optional: true}}}
- {name: AWS_SECRET_ACCESS_KEY, valueFrom: {secretKeyRef: {name: {{ quote .secret }}, key: AWS_SECRET_ACCESS_KEY, optional: true}}}
- {name: SSL_CERT_DIR, value: /backups/ca} # Go also trusts the image's root certificates
{{- if .encrypted }}
- {name: HOLDFAST_ENCRYPTION_KEY_FILE, value: /backups/backup.key}
{{- end }}
{{- end }}

{{- define "holdfast.backupVolume" -}}
- name: backups
  secret:
    secretName: {{ quote .secret }}
    optional: true # no fault of the backups stops a server
    defaultMode: 0440
    items: [{key: ca.crt, path: ca/ca.crt}, {key: backup.key, path: backup.key}]
{{- end }}
