#!/bin/sh
set -e
# An update replaces configuration files that were never edited. postinstall.sh compares the new
# files with these copies.
for file in /etc/unkai.toml /etc/unkai-gateway.toml; do
  if [ -e "$file" ]; then
    cp -p "$file" "$file.before-update"
  fi
done
