{{- if and .Values.durable (not .Values.maintenance) }}
{{- $remove := list "remove" "--keep" (include "quorate.nodes" .) "--timeout" "4m" }}
{{- $steps := list (list "readmit" "--timeout" "1h") $remove }}
{{- if and .Release.IsInstall .Values.bootstrap }}
{{- $steps = prepend $steps (list "bootstrap" "--timeout" "1h") }}
{{- end }}
{{- $members := include "quorate.job" (prepend $steps .) }}
# Makes the members equal to the pods, whichever members the retained volumes hold. This is not a
# hook, because `helm --wait` runs hooks only once the pods are ready, and the pods wait for it.
apiVersion: batch/v1
kind: Job
metadata:
  # A Job is immutable, and rendered manifests always have revision 1.
  name: {{ .Release.Name | trunc 46 | trimSuffix "-" }}-members-{{ print .Release.Revision $members | sha256sum | trunc 8 }}
spec: {{- $members | nindent 2 }}
---
# This runs before the ConfigMap changes, so QUORATE_NODES is still the old list. If the cluster
# refuses the removal, the upgrade fails and no pod is stopped. The first step rejects an upgrade
# that Kubernetes would reject only after the removal.
{{- $script := `[ "${QUORATE_STORAGE:-$0}" = "$0" ] || { echo "storage cannot change from $QUORATE_STORAGE"; exit 1; }` }}
{{- $check := list "sh" "-c" $script (include "quorate.storage" .) }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-remove
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec: {{- include "quorate.job" (list . $check $remove) | nindent 2 }}
---
{{- end }}
apiVersion: v1
kind: Pod
metadata:
  name: {{ .Release.Name }}-test
  labels: {{- include "quorate.releaseLabels" . | nindent 4 }}
  annotations:
    helm.sh/hook: test
spec: {{- include "quorate.cliPod" (list . (list "status")) | nindent 2 }}
