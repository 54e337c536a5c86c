{{- if not .Values.plainManifest }}
{{- $tls := include "vard.tls" (list . "peer") | fromYaml }}
{{- $fullname := include "vard.fullname" . }}
{{- $name := printf "%s-resize" $fullname }}
{{- if .Release.IsInstall }}
{{- /* `helm template` always renders an installation, and `kubectl apply` cannot change a Job. */}}
{{- $name = printf "%s-resize-%s" (trunc 48 $fullname) (list .Values .Chart.Version | toJson | sha256sum | trunc 7) }}
{{- end }}
{{- /* With --reuse-values, Helm leaves out the defaults that the previous chart lacked. */}}
{{- $defaults := .Files.Get "files/defaults.yaml" | fromYaml -}}
# Kubernetes deletes surplus pods all at once, so their members have to be removed before. If that
# or a restart is not safe, this Job fails, and Helm changes nothing. A rollback renders no template,
# so the Job reads the previous state from the ConfigMap.
#
# With `kubectl apply`, let this Job complete, and apply the rest within ten minutes:
# docs/guides/helm.md#without-helms-hooks.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  {{- include "vard.metadata" . | nindent 2 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    {{- if .Values.preUpgradeJob.printLogs }}
    helm.sh/hook-output-log-policy: hook-failed,hook-succeeded
    {{- end }}
spec:
  backoffLimit: 0
  # A pod that could not start must not remove members long after Helm has given up.
  activeDeadlineSeconds: {{ add .Values.preUpgradeJob.waitSeconds 180 }}
  ttlSecondsAfterFinished: {{ .Release.IsInstall | ternary 600 86400 }}
  template:
    metadata:
      {{- $selector := include "vard.jobSelector" . | fromYaml }}
      labels: {{- merge $selector .Values.preUpgradeJob.podLabels .Values.commonLabels | toYaml | nindent 8 }}
      annotations: {{- toYaml .Values.preUpgradeJob.podAnnotations | nindent 8 }}
    spec:
      restartPolicy: Never
      {{- include "vard.podSettings" . | nindent 6 }}
      containers:
        - name: resize
          {{- include "vard.containerSettings" . | nindent 10 }}
          resources: {{- .Values.preUpgradeJob.resources | default $defaults.preUpgradeJob.resources | toYaml | nindent 12 }}
          env:
            - name: ROLLOUT_CHECKSUM
              value: {{ include "vard.rolloutChecksum" . | quote }}
            {{- /* A failed upgrade can have changed the ConfigMap, but not the StatefulSet. */}}
            {{- $recorded := lookup "v1" "ConfigMap" .Release.Namespace $fullname | dig "data" "rollout-checksum" "" }}
            {{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $fullname }}
            {{- if or (not $running) (eq $recorded (dig "metadata" "annotations" "vard-http/rollout-checksum" "" $running)) }}
            - name: ROLLOUT_PREVIOUS_CHECKSUM
              valueFrom:
                configMapKeyRef: {name: {{ $fullname }}, key: rollout-checksum, optional: true}
            {{- end }}
            - name: ROLLOUT_PREVIOUS_CLUSTER
              valueFrom:
                configMapKeyRef: {name: {{ $fullname }}, key: initial-cluster, optional: true}
            {{- if .Values.persistence.enabled }}
            - name: ROLLOUT_DELETE_COMMAND
              value: {{ include "vard.deletePods" . }}
            {{- end }}
          terminationMessagePolicy: FallbackToLogsOnError
          command:
            - vard-http
            - resize
            - --trust-urls
            - --wait={{ int .Values.preUpgradeJob.waitSeconds }}
            {{- $largestReplicaCount := 5 }}
            {{- range until $largestReplicaCount }}
            {{- $url := include "vard.peerUrl" (list $ (printf "%s-%d" (include "vard.fullname" $) .)) }}
            - --{{ lt . (int $.Values.replicaCount) | ternary "keep" "remove" }}={{ $url }}
            {{- end }}
      {{- if .Values.auth.peer.secureTransport }}
            - --cacert={{ $tls.ca }}
            - --cert={{ $tls.cert }}
            - --key={{ $tls.key }}
          volumeMounts:
            - {name: peer-tls, mountPath: /etc/vard-http/peer}
      volumes:
        - name: peer-tls
          # It does not exist yet if the upgrade adds this chart to a release.
          secret: {secretName: {{ $tls.secret }}, optional: true}
      {{- end }}
{{- end }}
