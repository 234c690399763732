{{- if .Values.monitoring.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: holdfast
  labels: {{ toJson .Values.monitoring.labels }}
spec:
  selector: {matchLabels: {app: holdfast}}
  podMetricsEndpoints:
    - port: http
      relabelings: # the alerts expect one job for each cluster
        - {action: replace, targetLabel: job, replacement: holdfast-{{ .Release.Namespace }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
      {{- if include "holdfast.secure" . }}
      scheme: https
      tlsConfig:
        serverName: holdfast
        ca: {secret: {name: holdfast-node-0, key: ca.crt}}
      authorization:
        credentials: {name: holdfast-monitoring, key: token}
      {{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: holdfast
  labels: {{ toJson .Values.monitoring.labels }}
spec:
  {{- .Files.Get "files/alerts.yml" | nindent 2 }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: holdfast-dashboard
  labels: {grafana_dashboard: "1"}
data:
  holdfast.json: {{ .Files.Get "files/dashboard.json" | toJson }}
{{- end }}
