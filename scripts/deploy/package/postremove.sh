#!/bin/sh
# The data, the files of the bundle and the users that own them stay, also after a purge.
set -e
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload
fi
