# Nodes make their data folders. Later a node without one has lost its disk, and must not start.
resources: [../kubernetes]
patches:
  - target: { kind: StatefulSet, name: quorate-kv }
    patch: |
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --init
