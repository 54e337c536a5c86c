{{- if not .Values.plainManifest }}
{{- $tls := include "vard.tls" (list . "peer") | fromYaml -}}
# The list is not in the pod template, so that a change of replicaCount restarts no member.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "vard.fullname" . }}
  {{- include "vard.metadata" . | nindent 2 }}
data:
  initial-cluster: {{ include "vard.initialCluster" . }}
---
# Kubernetes deletes surplus pods all at once, so their members have to be removed before. If that
# is not safe, this Job fails, and Helm changes nothing. A rollback renders no template, so the Job
# cannot depend on the previous replicaCount.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "vard.fullname" . }}-resize
  {{- include "vard.metadata" . | nindent 2 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  # A pod that could not start must not remove members long after Helm has given up.
  activeDeadlineSeconds: {{ add .Values.preUpgradeJob.waitSeconds 180 }}
  ttlSecondsAfterFinished: 86400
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
          resources:
            requests: {cpu: 50m, memory: 128Mi}
            limits: {memory: 256Mi}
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
