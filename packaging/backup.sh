#!/bin/sh
# Adds a backup to $BACKUP_DIR, and keeps the last $BACKUP_KEEP.
# If BACKUP_REMOTE is set, also uploads it with rclone. unkai-backup.service runs this.
set -eu
umask 077
cd "$BACKUP_DIR"

if [ -z "${UNKAI_CONFIG:-}" ] && [ -e /etc/unkai/backup.toml ]; then
  export UNKAI_CONFIG=/etc/unkai/backup.toml
fi
unkai backup "$PWD" --keep "${BACKUP_KEEP:-7}" --allow-shrink="${BACKUP_ALLOW_SHRINK:-false}"

# Each upload has its own name, so that it replaces no earlier one.
if [ -n "${BACKUP_REMOTE:-}" ]; then
  rclone copy --checksum --retries 8 --retries-sleep 15m current "$BACKUP_REMOTE/$(date -u +%FT%H%M%SZ)" || exit 75
fi
