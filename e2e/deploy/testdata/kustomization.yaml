# All differences between the shipped manifests and those that the test runs.
resources: [kubernetes]
patches:
  # Four nodes and their gateways must fit on two cores.
  - target: {kind: StatefulSet}
    patch: |
      - {op: replace, path: /spec/template/spec/containers/0/resources/requests/cpu, value: 100m}
  # docs/reference/OPERATIONS.md opens the Redis port in this way.
  - target: {kind: StatefulSet|Deployment}
    patch: |
      - {op: add, path: /spec/template/spec/containers/0/env/-, value: {name: UNKAI_REDIS, value: ":6379"}}
  # The clients of the tests do not log in.
  - target: {kind: StatefulSet|Deployment}
    patch: |
      - {op: add, path: /spec/template/spec/containers/0/env/-, value: {name: UNKAI_TRUSTED_NETWORK, value: "true"}}
  - target: {kind: Service, name: unkai-gateway}
    patch: |
      - {op: add, path: /spec/ports/-, value: {name: redis, port: 6379}}
