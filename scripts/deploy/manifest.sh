#!/usr/bin/env bash
# Prints kubernetes.yaml from the chart. It needs helm; make manifest runs it.
set -euo pipefail
cat <<'END'
# Three coordinators and three nodes, with TLS and access control. The pods wait for their secrets, so create those first:
#     holdfast bundle create holdfast --kubernetes NAMESPACE
# Replace holdfast:latest by the image in your registry. docs/operate/containers.md has the steps, also for
# a cluster that already runs without TLS, whose rolling update this file would stall.
# make manifest generates this file from the Helm chart.
END
# The lookup of zones needs the namespace's name, which a manifest does not know.
helm template holdfast "$(dirname "${BASH_SOURCE[0]}")/chart" --set zones.lookup=false,tls.source=secrets | grep -Ev '^(# Source: |$)'
