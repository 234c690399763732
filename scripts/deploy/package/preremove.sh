#!/bin/sh
# Stops the servers if the package is removed, but not if it is upgraded. dpkg says "remove", rpm says 0.
set -e
case "$1" in
  remove | 0)
    if [ -d /run/systemd/system ]; then
      systemctl disable --now holdfast-node.service holdfast-coordinator.service
    fi
    ;;
esac
