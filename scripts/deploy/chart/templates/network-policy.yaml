{{- $policy := required "networkPolicy is missing: upgrade with --reset-then-reuse-values" .Values.networkPolicy }}
{{- if $policy.enabled }}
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
      {{- if or $policy.clients (not (include "holdfast.secure" .)) }}
      from:
        - podSelector: {}
        {{- range $policy.clients }}
        - {{ toJson . }}
        {{- end }}
      {{- end }}
{{- else if $policy.clients }}
{{- fail "networkPolicy.clients needs networkPolicy.enabled=true" }}
{{- end }}
