{{- if not .Values.plainManifest -}}
# The list is not in the pod template, so that a change of replicaCount restarts no member.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "vard.fullname" . }}
  {{- include "vard.metadata" . | nindent 2 }}
data:
  initial-cluster: {{ include "vard.initialCluster" . }}
  rollout-checksum: {{ include "vard.rolloutChecksum" . | quote }}
{{- end }}
