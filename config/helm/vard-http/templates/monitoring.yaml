{{- $fullname := include "vard.fullname" . }}
{{- /* The rules and the dashboard take one job for one cluster. */}}
{{- $job := printf "%s/%s" .Release.Namespace $fullname }}
{{- with .Values.metrics.serviceMonitor }}
{{- if .enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $fullname }}
  {{- include "vard.metadata" $ | nindent 2 }}
    {{- with .additionalLabels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels: {{- include "vard.selector" $ | nindent 6 }}
  endpoints:
    - port: metrics
      interval: {{ .interval }}
      # The rules count members by summing over `instance`, so no other label may differ.
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ $job }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
        - {action: labeldrop, regex: pod}
{{- end }}
{{- end }}
{{- with .Values.metrics.prometheusRule }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $fullname }}
  {{- include "vard.metadata" $ | nindent 2 }}
    {{- with .additionalLabels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  {{- $.Files.Get "files/alerts.yml" | replace `job="vard-http"` (printf `job="%s"` $job) | nindent 2 }}
{{- end }}
{{- end }}
{{- with .Values.metrics.dashboard }}
{{- if .enabled }}
{{- $dashboard := $.Files.Get "files/dashboard.json" | replace `job=\"vard-http\"` (printf `job=\"%s\"` $job) | mustFromJson }}
{{- $identity := dict "uid" (sha1sum $job) "title" (printf "vard_http %s" $job) }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $fullname }}-dashboard
  {{- include "vard.metadata" $ | nindent 2 }}
    {{- merge dict .additionalLabels (dict "grafana_dashboard" "1") | toYaml | nindent 4 }}
data:
  {{ $.Release.Namespace }}-{{ $fullname }}.json: {{ mergeOverwrite $dashboard $identity | toJson | quote }}
{{- end }}
{{- end }}
