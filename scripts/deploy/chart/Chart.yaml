apiVersion: v2
name: holdfast
description: A distributed key-value store, with an HTTP API and the Redis protocol
home: https://github.com/holdfast-io/holdfast/blob/main/docs/operate/containers.md
kubeVersion: ">=1.27.0-0"
# make dist sets both versions.
version: 0.0.0
appVersion: 0.0.0
