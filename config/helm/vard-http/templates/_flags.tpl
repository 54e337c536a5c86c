{{/* A member's flags, one on each line. */}}
{{- define "vard.flags" -}}
{{- $client := include "vard.scheme" .Values.auth.client }}
--name=$(POD_NAME)
--data-dir=/var/lib/vard-http/data
--listen-client-urls={{ $client }}://0.0.0.0:2379
--listen-peer-urls={{ include "vard.scheme" .Values.auth.peer }}://0.0.0.0:2380
--listen-metrics-urls=http://0.0.0.0:2381
--advertise-client-urls={{ $client }}://$(POD_NAME).{{ include "vard.domain" . }}:2379
--initial-advertise-peer-urls={{ include "vard.peerUrl" (list . "$(POD_NAME)") }}
--auto-rejoin
{{- if .Values.plainManifest }}
--initial-cluster={{ include "vard.initialCluster" . }}
{{- else }}
--initial-cluster=$(INITIAL_CLUSTER)
--auto-resize
{{- /* A rollback may change only the image, and v3's root does not protect v2 in version 0.13. */}}
{{- if regexMatch "^v?0[.]13([^0-9]|$)" (toString .Values.image.tag) }}
--enable-v2=false
{{- end }}
{{- end }}
{{ include "vard.tuningFlags" . }}
{{ include "vard.securityFlags" . }}
{{ include "vard.backupFlags" . }}
{{ include "vard.standbyFlags" . }}
{{- end }}

{{/* A setting with both a flag and a variable ends the start, so extraEnvVars replace these. */}}
{{- define "vard.tuningFlags" -}}
{{- $flags := dict
  "auto-compaction-mode" .Values.autoCompactionMode
  "auto-compaction-retention" .Values.autoCompactionRetention
  "claim-version" "3.5.24"
  "initial-cluster-token" .Values.initialClusterToken
  "log-level" .Values.logLevel
  "quota-mode" .Values.quotaMode
  "watch-progress-notify-interval" "5s"
}}
{{- range .Values.extraEnvVars }}
{{- if regexMatch "^(ETCD|VARD)_" .name }}
{{- $_ := unset $flags (substr 5 -1 .name | lower | replace "_" "-" | trimPrefix "experimental-") }}
{{- end }}
{{- end }}
{{- range $name, $value := $flags }}
{{- if $value }}
--{{ $name }}={{ kindIs "string" $value | ternary $value (int64 $value) }}
{{- end }}
{{- end }}
{{- end }}

{{- define "vard.securityFlags" -}}
{{- if .Values.auth.rbac.create }}
--initial-root-password-file=/etc/vard-http/root/{{ include "etcd.secretPasswordKey" . }}
{{- end }}
{{- if .Values.auth.client.secureTransport }}
{{- $tls := include "vard.tls" (list . "client") | fromYaml }}
--cert-file={{ $tls.cert }}
--key-file={{ $tls.key }}
{{- if .Values.auth.client.enableAuthentication }}
--trusted-ca-file={{ $tls.ca }}
--client-cert-auth
{{- end }}
{{- end }}
{{- if .Values.auth.peer.secureTransport }}
{{- $tls := include "vard.tls" (list . "peer") | fromYaml }}
--peer-cert-file={{ $tls.cert }}
--peer-key-file={{ $tls.key }}
--peer-trusted-ca-file={{ $tls.ca }}
--peer-client-cert-auth
{{- /* Reverse DNS lags behind a new pod and never names the Job, so the name alone decides. */}}
--peer-skip-client-san-verification
--peer-cert-allowed-hostname={{ include "vard.fullname" . }}-0.{{ include "vard.domain" . }}
{{- end }}
{{- end }}

{{- define "vard.backupFlags" -}}
{{- with .Values.backup }}
{{- if or .url .existingClaim }}
--backup-dir={{ .url | default (printf "/mnt/%s" .existingClaim) }}
--backup-continuous={{ .continuous }}
--backup-interval={{ .interval }}
--backup-keep={{ int .keep }}
{{- range .recipients }}
--backup-recipient={{ . }}
{{- end }}
{{- end }}
{{- end }}
{{- with .Values.startFromSnapshot }}
{{- if .enabled }}
{{- $place := .url | default (printf "/mnt/%s" .existingClaim) | trimSuffix "/" }}
{{- $arguments := list (list $place .snapshotFilename | compact | join "/") }}
{{- with int64 .bumpRevision }}
{{- $arguments = concat $arguments (list (printf "--bump-revision=%d" .) "--mark-compacted") }}
{{- else }}
{{- $arguments = append $arguments "--bump-revision=0" }}
{{- end }}
--initial-restore={{ range concat $arguments .extraArgs }}{{ regexReplaceAll `[\s'"\\]` . `\$0` }} {{ end }}
{{- end }}
{{- end }}
{{- end }}

{{- define "vard.standbyFlags" -}}
{{- if .Values.standbyOf }}
--standby-of={{ join "," .Values.standbyOf }}
{{- if .Values.auth.rbac.create }}
--standby-user=root
{{- end }}
{{- with .Values.standbyTls }}
{{- if .existingSecret }}
--standby-cacert=/etc/vard-http/standby/{{ .caFilename }}
{{- if .certFilename }}
--standby-cert=/etc/vard-http/standby/{{ .certFilename }}
--standby-key=/etc/vard-http/standby/{{ .certKeyFilename }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
