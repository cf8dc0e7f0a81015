{{- $nodes := include "quorate.nodes" . }}
{{- $existing := lookup "v1" "ConfigMap" .Release.Namespace .Release.Name }}
{{- if and (not .Values.durable) (ne $nodes (dig "data" "QUORATE_NODES" $nodes $existing)) }}
{{- fail "a group that is not durable has a fixed size: uninstall the release to change it" }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name | quote }}
spec:
  serviceName: {{ .Release.Name | quote }}
  replicas: {{ .Values.replicas }}
  ordinals: { start: 1 }
  # No node can become ready without its peers.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "quorate.nodeLabels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "quorate.nodeLabels" . | nindent 8 }}
        {{- include "quorate.podLabels" . | indent 8 }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      {{- include "quorate.pod" . | nindent 6 }}
      affinity: {{ toJson .Values.affinity }}
      volumes: {{ toJson .Values.volumes }}
      topologySpreadConstraints:
        {{- range .Values.topologyKeys }}
        - topologyKey: {{ . }}
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "quorate.nodeLabels" $ | nindent 14 }}
        {{- end }}
      containers:
        - name: node
          {{- include "quorate.container" . | nindent 10 }}
          {{- if .Values.maintenance }}
          command: [sleep, infinity]
          {{- else if .Values.command }}
          command: {{ toJson .Values.command }}
          {{- end }}
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            - name: QUORATE_ID
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" }
            {{- $limits := list }}
            {{- range $name, $value := .Values.limits }}
            {{- $limits = append $limits (printf "%s=%d" $name (int64 $value)) }}
            {{- end }}
            {{- with $limits }}
            - { name: QUORATE_LIMITS, value: {{ join "," . | quote }} }
            {{- end }}
            {{- range .Values.env }}
            - {{ toJson . }}
            {{- end }}
          ports:
            - { name: quorate, containerPort: 7100 }
            - { name: metrics, containerPort: 9464 }
            {{- range .Values.ports }}
            - { name: {{ .name | quote }}, containerPort: {{ .port }} }
            {{- end }}
          # /healthz answers during the replay of the log, so no startup probe is needed. A restart
          # repairs neither a partition nor a failed peer, so liveness ignores the quorum.
          {{- if not .Values.maintenance }}
          livenessProbe:
            httpGet: { path: /healthz, port: metrics }
            timeoutSeconds: 10
            failureThreshold: 12
          {{- end }}
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
            periodSeconds: 2
            timeoutSeconds: 10
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            {{- range .Values.volumeMounts }}
            - {{ toJson . }}
            {{- end }}
          {{- if .Values.durable }}
            - { name: data, mountPath: /var/lib/quorate }
  # Kubernetes retains these claims, so that `kubectl scale` cannot destroy a member's data.
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests: { storage: {{ .Values.storage.size }} }
          {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name | quote }}
spec:
  # Fewer than three members tolerate no failure.
  maxUnavailable: {{ ternary 0 1 (lt (int .Values.replicas) 3) }}
  # A node that is waiting, for example with another cluster's volume, must not block a drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "quorate.nodeLabels" . | nindent 6 }}
