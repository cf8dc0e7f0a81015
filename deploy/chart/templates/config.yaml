apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name | quote }}
data:
  QUORATE_NODES: {{ include "quorate.nodes" . | quote }}
  QUORATE_DATA_DIR: /var/lib/quorate/data
  QUORATE_STORAGE: {{ include "quorate.storage" . | quote }}
  QUORATE_LISTEN: 0.0.0.0:7100
  QUORATE_METRICS: 0.0.0.0:9464
{{- if not .Values.existingSecret }}
{{- $existing := lookup "v1" "Secret" .Release.Namespace .Release.Name }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ .Release.Name | quote }}
  # The volumes outlive the release, and so do the keys of its clients.
  annotations: { helm.sh/resource-policy: keep }
data:
  QUORATE_SECRET: {{ dig "data" "QUORATE_SECRET" (randAlphaNum 48 | b64enc) $existing }}
{{- end }}
