# Read by packaging/build, which sets the variables and creates dist/files.
name: unkai
arch: ${ARCH}
platform: linux
version: ${VERSION}
maintainer: Unkai developers <unkai@localhost>
description: |
  A distributed, durable key-value store for memcached and Redis clients.
  Includes the storage node, the gateway and the administration commands.
license: Apache-2.0
section: database
depends: []
contents:
  - src: dist/files/unkai
    dst: /usr/bin/unkai
    file_info: {mode: 0755}
  - src: packaging/node.toml
    dst: /etc/unkai.toml
    type: config|noreplace
  - src: packaging/gateway.toml
    dst: /etc/unkai-gateway.toml
    type: config|noreplace
  - dst: /etc/unkai
    type: dir
  - src: packaging/unkai.service
    dst: /usr/lib/systemd/system/unkai.service
  - src: packaging/unkai-gateway.service
    dst: /usr/lib/systemd/system/unkai-gateway.service
  - src: packaging/unkai-backup.service
    dst: /usr/lib/systemd/system/unkai-backup.service
  - src: packaging/unkai-backup.timer
    dst: /usr/lib/systemd/system/unkai-backup.timer
  - src: packaging/backup.sh
    dst: /usr/lib/unkai/backup
    file_info: {mode: 0755}
  - src: packaging/backup.env
    dst: /etc/unkai-backup.env
    type: config|noreplace
  - src: packaging/sysusers.conf
    dst: /usr/lib/sysusers.d/unkai.conf
  - src: dist/files/bash
    dst: /usr/share/bash-completion/completions/unkai
  - src: dist/files/zsh
    dst: /usr/share/zsh/vendor-completions/_unkai
  - src: dist/files/fish
    dst: /usr/share/fish/vendor_completions.d/unkai.fish
  - src: docs
    dst: /usr/share/doc/unkai
    type: tree
  - src: monitoring/*
    dst: /usr/share/doc/unkai/monitoring/
  - src: packaging/haproxy.cfg
    dst: /usr/share/doc/unkai/haproxy.cfg
  - src: CHANGELOG.md
    dst: /usr/share/doc/unkai/changelog
  - src: LICENSE
    dst: /usr/share/doc/unkai/copyright
scripts:
  preinstall: packaging/preinstall.sh
  postinstall: packaging/postinstall.sh
  preremove: packaging/preremove.sh
