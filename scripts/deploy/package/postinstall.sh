#!/bin/sh
# Creates the servers' users. It starts and restarts no server: a cluster is restarted one process after another.
set -e
for user in holdfast holdfast-coordinator; do
  if ! getent passwd $user >/dev/null; then
    getent group $user >/dev/null || groupadd --system $user
    useradd --system --gid $user --home-dir /var/lib/holdfast --no-create-home --shell /usr/sbin/nologin $user
  fi
done
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload
fi
