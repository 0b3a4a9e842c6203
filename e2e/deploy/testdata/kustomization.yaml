# All differences between the shipped manifests and those that the test runs.
resources: [kubernetes]
patches:
  # Four nodes and their gateways must fit on two cores.
  - target: {kind: StatefulSet}
    patch: |
      - {op: replace, path: /spec/template/spec/containers/0/resources/requests/cpu, value: 100m}
