# The name of each node: quorate-kv-1.quorate-kv, and so on.
apiVersion: v1
kind: Service
metadata:
  name: quorate-kv
spec:
  clusterIP: None
  # Nodes become ready together, so they must find each other before.
  publishNotReadyAddresses: true
  selector: { app: quorate-kv }
  ports:
    - { name: group, port: 7001 }
    - { name: metrics, port: 9464 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate-kv
spec:
  # Two of three nodes must run.
  maxUnavailable: 1
  selector:
    matchLabels: { app: quorate-kv }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate-kv
spec:
  serviceName: quorate-kv
  replicas: 3
  # Members of a group have ids from 1.
  ordinals: { start: 1 }
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: quorate-kv }
  template:
    metadata:
      labels: { app: quorate-kv }
    spec:
      securityContext: { runAsNonRoot: true, fsGroup: 1000 }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: { app: quorate-kv }
      containers:
        - name: replica
          image: quorate-kv
          env:
            - name: ID
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" }
          args:
            - serve
            - --group=/etc/quorate/group.json
            - --id=$(ID)
            - --key=/run/quorate/node.pem
            - --data-dir=/var/lib/quorate/data
            - --listen=0.0.0.0:7001
            - --metrics=0.0.0.0:9464
          ports:
            - { name: group, containerPort: 7001 }
            - { name: metrics, containerPort: 9464 }
          # On a busy machine a node may begin late. Until it answers nothing else probes it.
          startupProbe:
            httpGet: { path: /healthz, port: metrics }
            failureThreshold: 60
          # A restart does not help a node that is not ready, so only this probe restarts it.
          livenessProbe:
            httpGet: { path: /healthz, port: metrics }
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
          resources:
            requests: { memory: 512Mi }
          volumeMounts:
            - { name: group, mountPath: /etc/quorate }
            # The others' keys stay out of this container.
            - { name: keys, mountPath: /run/quorate/node.pem, subPathExpr: node-$(ID).pem }
            - { name: data, mountPath: /var/lib/quorate }
      volumes:
        - name: group
          configMap: { name: quorate-kv }
        - name: keys
          # Mode 440: a node refuses a key that others can read. It reads its own by the fsGroup.
          secret: { secretName: quorate-kv, defaultMode: 288 }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
