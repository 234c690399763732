#!/usr/bin/env bash
# Prints kubernetes.yaml from the chart. It needs helm; make manifest runs it.
set -euo pipefail
cat <<'END'
# Three coordinators and three nodes, without TLS and without access control: for a network that you trust.
# Every client can delete all keys and backups, so the NetworkPolicy admits only the pods of this namespace.
# Replace holdfast:latest by the image in your registry. docs/operate/containers.md explains the settings.
# make manifest generates this file from the Helm chart.
END
# The lookup of zones needs the namespace's name, which a manifest does not know.
helm template holdfast "$(dirname "${BASH_SOURCE[0]}")/chart" --set zones.lookup=false,tls.source=none | grep -Ev '^(# Source: |$)'
