# The image, with a tag. Its program must run `Cluster.layer` or a replicated service's `start`.
image: ""
imagePullSecrets: []
# The command that runs a node. By default, it is the image's.
command: []
# The image's command for `bootstrap`, `status` and `remove`: quorate or quorate-replicated.
cli: [quorate]
env: []

# Change this with `helm upgrade`, which removes members before it stops them.
replicas: 3
# Must match the program. A group that is not durable has no volumes, and has a fixed size.
durable: true
# Whether `helm install` bootstraps a cluster if all volumes are empty.
bootstrap: true
storage:
  size: 10Gi
  # By default, the cluster's default storage class.
  className: ""

# A Secret with the key QUORATE_SECRET. By default, the chart generates one and keeps it on uninstall.
existingSecret: ""
clusterDomain: cluster.local
# The program's own ports, which the Service RELEASE-app balances over ready pods.
# Example: [{ name: http, port: 8001 }]
ports: []

networkPolicy:
  enabled: true
  # The peers that may reach a pod's ports, besides the release's own pods.
  from:
    - namespaceSelector: {}
podMonitor:
  enabled: false

resources:
  requests: { memory: 256Mi }
podAnnotations: {}
nodeSelector: {}
tolerations: []
topologyKeys: [kubernetes.io/hostname, topology.kubernetes.io/zone]
