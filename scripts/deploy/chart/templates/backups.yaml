{{- define "holdfast.scheduleJob" -}}
{{- $backups := .Values.backups }}
{{- $secure := include "holdfast.secure" . }}
{{- $container := include "holdfast.container" (dict "root" . "part" "coordinator") -}}
backoffLimit: 1000 # the job waits for the cluster and the bucket
template:
  spec:
    {{- include "holdfast.podSecurity" . | nindent 4 }}
    restartPolicy: OnFailure
    initContainers:
      - name: init
        {{- $container | nindent 8 }}
        args: [backup, init, {{ quote $backups.url }}]
        {{- if $backups.secret }}
        env:
          {{- include "holdfast.backupEnv" $backups | nindent 10 }}
        volumeMounts: [{name: backups, mountPath: /backups, readOnly: true}]
        {{- end }}
    containers:
      - name: schedule
        {{- $container | nindent 8 }}
        args:
          - backup
          - schedule
          - set
          - {{ quote $backups.url }}
          - --server=holdfast:7070
          - --timeout=5m
          - --every={{ $backups.every }}
          - --changes-every={{ $backups.changesEvery | default "0s" }}
          - --keep={{ int $backups.keep }}
          - --keep-daily={{ int $backups.keepDaily }}
          - --keep-weekly={{ int $backups.keepWeekly }}
          - --encryption-key-file={{ ternary "/backups/backup.key" "none" $backups.encrypted }}
          {{- if $secure }}
          - --certs-dir=/certs
        volumeMounts: [{name: certs, mountPath: /certs, readOnly: true}]
          {{- end }}
    volumes:
      {{- if $secure }}
      - name: certs
        secret:
          secretName: holdfast-admin
          defaultMode: 0440
          items: [{key: ca.crt, path: ca.crt}, {key: tls.crt, path: client.crt}, {key: tls.key, path: client.key}]
      {{- end }}
      {{- if $backups.secret }}
      {{- include "holdfast.backupVolume" $backups | nindent 6 }}
      {{- end }}
{{- end }}

{{- if and .Values.backups.encrypted (not .Values.backups.secret) }}
{{- fail "backups.encrypted needs backups.secret, with the key backup.key" }}
{{- end }}
{{- if .Values.backups.url }}
{{- $spec := include "holdfast.scheduleJob" . }}
{{- /* A job is immutable, so each change needs another name. A hook would block helm until the cluster responds. */}}
apiVersion: batch/v1
kind: Job
metadata:
  name: holdfast-backups-{{ sha256sum $spec | trunc 8 }}
  labels: {app: holdfast-backups}
spec:
  {{- $spec | nindent 2 }}
{{- end }}
