#!/bin/sh
set -e
if command -v systemd-sysusers >/dev/null; then
  systemd-sysusers unkai.conf
elif ! getent passwd unkai >/dev/null; then
  useradd --system --home-dir /var/lib/unkai --shell /usr/sbin/nologin unkai
fi
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload
fi
if [ ! -e /var/lib/unkai/topology ]; then
  echo "unkai: for a cluster, set peer, join and expect in /etc/unkai.toml before the first start."
fi
