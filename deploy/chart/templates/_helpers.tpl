{{/* Selects all pods of the release, including those of its jobs. */}}
{{- define "quorate.releaseLabels" -}}
app.kubernetes.io/name: quorate
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "quorate.nodeLabels" -}}
{{ include "quorate.releaseLabels" . }}
app.kubernetes.io/component: node
{{- end }}

{{/* The names are fully qualified, because clients in other namespaces learn them from the nodes. */}}
{{- define "quorate.nodes" -}}
{{- $domain := printf "%s.%s.svc.%s" .Release.Name .Release.Namespace .Values.clusterDomain -}}
{{- range $i := until (int .Values.replicas) -}}
{{ if $i }},{{ end }}{{ $.Release.Name }}-{{ add1 $i }}.{{ $domain }}:7100
{{- end }}
{{- end }}

{{/* The settings that Kubernetes cannot change in an existing StatefulSet. */}}
{{- define "quorate.storage" -}}
size={{ .Values.storage.size }},className={{ .Values.storage.className }}
{{- end }}

{{- define "quorate.podLabels" -}}
{{- range $name, $value := .Values.podLabels }}
{{ $name }}: {{ quote $value }}
{{- end }}
{{- end }}

{{- define "quorate.pod" -}}
automountServiceAccountToken: false
serviceAccountName: {{ .Values.serviceAccountName | quote }}
priorityClassName: {{ .Values.priorityClassName | quote }}
# A Service named "quorate" would otherwise inject QUORATE_* variables.
enableServiceLinks: false
# Process 1 ignores SIGTERM until it has installed a handler, so the program must not be process 1.
shareProcessNamespace: true
# With the default of five, each lookup of a node would first try every search domain.
dnsConfig: { options: [{ name: ndots, value: "2" }] }
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
securityContext: {{ toJson .Values.podSecurityContext }}
{{- end }}

{{- define "quorate.container" -}}
image: {{ .Values.image | quote }}
{{- with .Values.imagePullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
securityContext: {{ toJson .Values.securityContext }}
envFrom:
  # The list of nodes is not in the pod template, so that scaling does not restart the other pods.
  # Argo CD runs the hook before its first sync too, when the ConfigMap does not exist yet.
  - configMapRef: { name: {{ .Release.Name | quote }}, optional: true }
  - secretRef: { name: {{ .Values.existingSecret | default .Release.Name | quote }} }
{{- end }}

{{/* A pod that runs commands in order. It takes a list: the root context, then the arguments of each, for the CLI or `sh`. */}}
{{- define "quorate.cliPod" -}}
{{- $root := first . -}}
restartPolicy: Never
{{ include "quorate.pod" $root }}
{{- range $key, $commands := dict "initContainers" (initial (rest .)) "containers" (list (last .)) }}
{{ $key }}:
  {{- range $commands }}
  - name: {{ first . }}
    {{- include "quorate.container" $root | nindent 4 }}
    command: {{ toJson (ternary . (concat $root.Values.cli .) (eq (first .) "sh")) }}
    terminationMessagePolicy: FallbackToLogsOnError
  {{- end }}
{{- end }}
{{- end }}

{{/* Takes the same list as quorate.cliPod. */}}
{{- define "quorate.job" -}}
# The commands retry by themselves, so only an eviction is worth another pod.
backoffLimit: 0
podFailurePolicy:
  rules: [{ action: Ignore, onPodConditions: [{ type: DisruptionTarget }] }]
template:
  metadata:
    labels: {{- include "quorate.releaseLabels" (first .) | nindent 6 }}
      {{- include "quorate.podLabels" (first .) | indent 6 }}
  spec: {{- include "quorate.cliPod" . | nindent 4 }}
{{- end }}
