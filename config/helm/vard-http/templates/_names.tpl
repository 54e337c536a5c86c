{{/* Under the alias "etcd", these are the names that Bitnami's chart gives its objects. */}}
{{- define "vard.name" -}}
{{ .Values.nameOverride | default .Chart.Name }}
{{- end }}

{{- define "vard.fullname" -}}
{{- $name := include "vard.name" . -}}
{{- $joined := contains $name .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name $name) -}}
{{ .Values.fullnameOverride | default $joined }}
{{- end }}

{{- define "vard.headless" -}}
{{ include "vard.fullname" . }}-{{ .Values.plainManifest | ternary "members" "headless" }}
{{- end }}

{{/* A pod's host is its name in this domain. */}}
{{- define "vard.domain" -}}
{{- if .Values.plainManifest -}}
{{ include "vard.headless" . }}.$(POD_NAMESPACE).svc
{{- else -}}
{{ include "vard.headless" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}
{{- end }}

{{/* Takes auth.client or auth.peer. */}}
{{- define "vard.scheme" -}}
{{ .secureTransport | ternary "https" "http" }}
{{- end }}

{{/* Takes the root context and a pod's name. */}}
{{- define "vard.peerUrl" -}}
{{- $ := first . -}}
{{ include "vard.scheme" $.Values.auth.peer }}://{{ last . }}.{{ include "vard.domain" $ }}:2380
{{- end }}

{{- define "vard.initialCluster" -}}
{{- $members := list }}
{{- range until (int .Values.replicaCount) }}
{{- $pod := printf "%s-%d" (include "vard.fullname" $) . }}
{{- $members = append $members (printf "%s=%s" $pod (include "vard.peerUrl" (list $ $pod))) }}
{{- end }}
{{- join "," $members }}
{{- end }}

{{- define "vard.selector" -}}
app.kubernetes.io/name: {{ include "vard.name" . }}
{{- if not .Values.plainManifest }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}
{{- end }}

{{/* The Services and the disruption budget must not select the Job's pod. */}}
{{- define "vard.jobSelector" -}}
app.kubernetes.io/name: {{ include "vard.name" . }}-resize
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* Ends in the labels, so that the caller can add more. */}}
{{- define "vard.metadata" -}}
{{- if not .Values.plainManifest -}}
namespace: {{ .Release.Namespace | quote }}
{{ end -}}
labels:
  {{- merge (include "vard.selector" . | fromYaml) .Values.commonLabels | toYaml | nindent 2 }}
{{- end }}

{{/* Parent charts call these two by the names that they have in Bitnami's chart. */}}
{{- define "etcd.secretName" -}}
{{ tpl .Values.auth.rbac.existingSecret . | default (include "vard.fullname" .) }}
{{- end }}

{{- define "etcd.secretPasswordKey" -}}
{{- $rbac := .Values.auth.rbac -}}
{{ and $rbac.existingSecret $rbac.existingSecretPasswordKey | default "etcd-root-password" }}
{{- end }}

{{/* Takes the root context and "client" or "peer". Gives that side's Secret and paths, as YAML. */}}
{{- define "vard.tls" -}}
{{- $ := first . }}
{{- $side := last . }}
{{- $auth := get $.Values.auth $side }}
{{- if $auth.existingSecret }}
secret: {{ tpl $auth.existingSecret $ | quote }}
cert: /etc/vard-http/{{ $side }}/{{ $auth.certFilename }}
key: /etc/vard-http/{{ $side }}/{{ $auth.certKeyFilename }}
ca: /etc/vard-http/{{ $side }}/{{ $auth.caFilename | default "ca.crt" }}
{{- else }}
secret: {{ include "vard.fullname" $ }}-{{ $side }}-{{ empty $auth.issuerRef | ternary "tls" "issued" }}
cert: /etc/vard-http/{{ $side }}/tls.crt
key: /etc/vard-http/{{ $side }}/tls.key
ca: /etc/vard-http/{{ $side }}/ca.crt
{{- end }}
{{- end }}

{{/* kubectl 1.34 can wait forever for a pod that is replaced at once (Kubernetes issue 135562). */}}
{{- define "vard.deletePods" -}}
kubectl --namespace {{ .Release.Namespace }} delete pod --wait=false -l app.kubernetes.io/name={{ include "vard.name" . }},app.kubernetes.io/instance={{ .Release.Name }}
{{- end }}
