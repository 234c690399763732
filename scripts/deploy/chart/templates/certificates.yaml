{{- $tls := .Values.tls }}
{{- if and $tls.issuerRef (ne $tls.source "cert-manager") }}
{{- fail "tls.issuerRef needs tls.source=cert-manager" }}
{{- end }}
{{- if eq $tls.source "cert-manager" }}
{{- if not $tls.issuerRef }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: holdfast-self-signed}
spec: {selfSigned: {}}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: holdfast-ca}
spec:
  secretName: holdfast-ca
  issuerRef: {name: holdfast-self-signed}
  isCA: true
  commonName: Holdfast CA
  duration: 87600h
  privateKey: {algorithm: ECDSA, rotationPolicy: Never} # with a new key, the pods would reject each other
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: holdfast-ca}
spec: {ca: {secretName: holdfast-ca}}
{{- end }}
{{- $issuer := $tls.issuerRef | default (dict "name" "holdfast-ca") | toJson }}
{{- $hosts := concat (include "holdfast.serviceHosts" .Release.Namespace | splitList ",") .Values.hosts (list "localhost") }}
{{- range $part, $count := dict "coordinator" 3 "node" (int .Values.nodes) }}
{{- range until $count }}
{{- $pod := printf "%s-%d" $part . }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: holdfast-{{ $pod }}}
spec:
  secretName: holdfast-{{ $pod }}
  issuerRef: {{ $issuer }}
  uris: ["holdfast://{{ $tls.clusterName }}/{{ $part }}/{{ $pod }}"]
  dnsNames: {{ prepend $hosts (printf "%s.holdfast-peers.%s.svc" $pod $.Release.Namespace) | toJson }}
  ipAddresses: [127.0.0.1] # for kubectl port-forward
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA, rotationPolicy: Always}
{{- end }}
{{- end }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: holdfast-admin}
spec:
  secretName: holdfast-admin
  issuerRef: {{ $issuer }}
  uris: ["holdfast://{{ $tls.clusterName }}/client/admin"]
  usages: [digital signature, client auth]
  privateKey: {algorithm: ECDSA, rotationPolicy: Always}
{{- end }}
