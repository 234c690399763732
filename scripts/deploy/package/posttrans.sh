#!/bin/sh
# The rpm of release 0.2.0 owned the configuration file, and later ones do not. So an upgrade renames an edited file.
set -e
config=/etc/holdfast/holdfast.yaml
if [ -e "$config.rpmsave" ] && [ ! -e "$config" ]; then
  mv "$config.rpmsave" "$config"
fi
