{{/* What the members' pods and the Job's pod have in common. */}}
{{- define "vard.podSettings" -}}
automountServiceAccountToken: false
enableServiceLinks: false  # A Service's variables could start with VARD_ or ETCD_.
{{- with concat (.Values.global.imagePullSecrets | default list) .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ if kindIs "map" . }}{{ .name }}{{ else }}{{ . }}{{ end }}
  {{- end }}
{{- end }}
{{- if .Values.podSecurityContext.enabled }}
securityContext: {{- omit .Values.podSecurityContext "enabled" | toYaml | nindent 2 }}
{{- end }}
{{- range $key, $value := pick .Values "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ dict $key $value | toYaml }}
{{- end }}
{{- end }}
{{- end }}

{{- define "vard.containerSettings" -}}
{{- $image := .Values.image }}
{{- $registry := .Values.global.imageRegistry | default $image.registry }}
{{- $tag := printf ":%s" ($image.tag | default .Chart.AppVersion) }}
{{- $version := empty $image.digest | ternary $tag (printf "@%s" $image.digest) -}}
image: {{ list $registry $image.repository | compact | join "/" }}{{ $version }}
imagePullPolicy: {{ $image.pullPolicy }}
{{- if .Values.containerSecurityContext.enabled }}
securityContext: {{- omit .Values.containerSecurityContext "enabled" | toYaml | nindent 2 }}
{{- end }}
{{- end }}

{{/* Maps the name of each volume, except the data's, to its path and its source. */}}
{{- define "vard.volumes" -}}
{{- range $side := list "client" "peer" }}
{{- if (get $.Values.auth $side).secureTransport }}
{{ $side }}-tls:
  path: /etc/vard-http/{{ $side }}
  secret:
    secretName: {{ (include "vard.tls" (list $ $side) | fromYaml).secret | quote }}
{{- end }}
{{- end }}
{{- if .Values.auth.rbac.create }}
root:
  path: /etc/vard-http/root
  secret:
    secretName: {{ include "etcd.secretName" . | quote }}
{{- end }}
{{- if and .Values.standbyOf .Values.standbyTls.existingSecret }}
standby-tls:
  path: /etc/vard-http/standby
  secret:
    secretName: {{ .Values.standbyTls.existingSecret | quote }}
{{- end }}
{{- with .Values.backup.existingClaim }}
backups:
  path: /mnt/{{ . }}
  persistentVolumeClaim:
    claimName: {{ quote . }}
{{- end }}
{{- with .Values.startFromSnapshot }}
{{- /* A pod that lists one claim twice does not start. */}}
{{- if and .enabled .existingClaim (ne .existingClaim $.Values.backup.existingClaim) }}
snapshot:
  path: /mnt/{{ .existingClaim }}
  persistentVolumeClaim:
    claimName: {{ quote .existingClaim }}
{{- end }}
{{- end }}
{{- end }}

{{/* Changes whenever Kubernetes would restart the members. */}}
{{- define "vard.rolloutChecksum" -}}
{{ include "vard.podTemplate" . | fromYaml | toJson | sha256sum }}
{{- end }}
