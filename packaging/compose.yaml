# A three-node cluster on one machine. In the root of the repository, run:
#   docker compose -f packaging/compose.yaml up -d
# Clients need no login, so the ports are published on localhost only.
name: unkai

x-node: &node
  image: unkai
  pull_policy: never
  restart: unless-stopped
  read_only: true
  # A node fits its cache and buffers to this limit.
  mem_limit: 512m

x-settings: &settings
  UNKAI_JOIN: unkai1:11011,unkai2:11011,unkai3:11011
  UNKAI_EXPECT: "3"
  # Every container in this project's network has full access. So has each client of a published port.
  UNKAI_TRUSTED_NETWORK: "true"
  UNKAI_DISABLE_FLUSH_ALL: "true"
  # Rejects other host names, so that web pages cannot reach the HTTP ports by DNS rebinding.
  UNKAI_HTTP_HOSTS: unkai1,unkai2,unkai3

services:
  unkai1:
    <<: *node
    build:
      context: ..
      dockerfile: packaging/Containerfile
    hostname: unkai1
    environment:
      <<: *settings
      # A host name lets the other nodes find this one after its IP address changes.
      UNKAI_PEER: unkai1:11011
    ports:
      - "127.0.0.1:11211:11211"
      - "127.0.0.1:11080:11080"
    volumes:
      - data1:/data

  unkai2:
    <<: *node
    hostname: unkai2
    environment:
      <<: *settings
      UNKAI_PEER: unkai2:11011
    ports:
      - "127.0.0.1:11212:11211"
      - "127.0.0.1:11081:11080"
    volumes:
      - data2:/data

  unkai3:
    <<: *node
    hostname: unkai3
    environment:
      <<: *settings
      UNKAI_PEER: unkai3:11011
    ports:
      - "127.0.0.1:11213:11211"
      - "127.0.0.1:11082:11080"
    volumes:
      - data3:/data

volumes:
  data1:
  data2:
  data3:
