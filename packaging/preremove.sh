#!/bin/sh
set -e
# On removal, Debian passes "remove" and RPM passes 0. An upgrade leaves the node running.
if [ "$1" = remove ] || [ "$1" = 0 ]; then
  if [ -d /run/systemd/system ]; then
    systemctl disable --now unkai unkai-gateway unkai-backup.timer unkai-backup
  fi
fi
