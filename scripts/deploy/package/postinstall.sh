#!/bin/sh
# Creates the servers' user. It starts and restarts no server: a cluster is restarted one process after another.
set -e
if ! getent passwd holdfast >/dev/null; then
  getent group holdfast >/dev/null || groupadd --system holdfast
  useradd --system --gid holdfast --home-dir /var/lib/holdfast --no-create-home --shell /usr/sbin/nologin holdfast
fi
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload
fi
