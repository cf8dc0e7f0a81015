# The image, with a tag. Its program must run `Cluster.layer`.
image: ""
imagePullPolicy: ""
imagePullSecrets: []
# The command that runs a node. By default, it is the image's.
command: []
# The command that runs `quorate` in the image.
cli: [quorate]
env: []
# Overrides of each node's limits. Example: { clientsBytesMax: 134217728 }
limits: {}

# Change this with `helm upgrade`, which removes members before it stops them.
replicas: 3
# Must match the program. A group that is not durable has no volumes, and has a fixed size.
durable: true
# Whether `helm install` bootstraps a cluster if all volumes are empty.
bootstrap: true
# Runs the pods without their program, for disaster recovery.
maintenance: false
# These cannot change after the installation.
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
podLabels: {}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
# An existing service account. Its token is not mounted.
serviceAccountName: ""
priorityClassName: ""
# These three apply to the nodes' pods, and not to the jobs.
affinity: {}
volumes: []
volumeMounts: []
nodeSelector: {}
tolerations: []
topologyKeys: [kubernetes.io/hostname, topology.kubernetes.io/zone]
