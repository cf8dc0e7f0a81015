# The values for Quorate's Helm chart. They must match the definition in cluster.ts.
command: [node, cluster.ts]
replicas: 4
durable: false
