#!/bin/sh
# Updates the backup in $BACKUP_DIR/current, and keeps one copy for each day of the week.
# If BACKUP_REMOTE is set, also uploads a dated copy with rclone. unkai-backup.service runs this.
set -eu
umask 077
cd "$BACKUP_DIR"

unkai backup current

# The copies are hard links, so unchanged files use no extra space.
day=$(LC_ALL=C date +%A)
rm -rf new
cp -al current new
rm -rf "$day"
mv new "$day"

if [ -n "${BACKUP_REMOTE:-}" ]; then
  rclone sync --checksum current "$BACKUP_REMOTE/$(date +%F)"
fi
