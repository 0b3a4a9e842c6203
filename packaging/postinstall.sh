#!/bin/sh
set -e
if command -v systemd-sysusers >/dev/null; then
  systemd-sysusers unkai.conf
elif ! getent passwd unkai >/dev/null; then
  useradd --system --home-dir /var/lib/unkai --shell /usr/sbin/nologin unkai
fi
# These settings are for new installations. On an update they would break clients that use
# flush_all, or open a new port.
for file in /etc/unkai.toml /etc/unkai-gateway.toml; do
  [ -e "$file.before-update" ] || continue
  for setting in disable-flush-all metrics; do
    if ! grep -q "^$setting = " "$file.before-update" && grep -qs "^$setting = " "$file"; then
      sed -i "s/^$setting = /# &/" "$file"
    fi
  done
  rm "$file.before-update"
done
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload
fi
if [ ! -e /var/lib/unkai/topology ]; then
  echo "unkai: for a cluster, see /usr/share/doc/unkai/PRODUCTION.md before the first start."
fi
