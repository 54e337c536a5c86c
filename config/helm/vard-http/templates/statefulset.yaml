{{- include "vard.checkValues" . }}
{{- include "vard.checkUpgrade" . }}
{{- $selector := include "vard.selector" . | fromYaml -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "vard.fullname" . }}
  {{- include "vard.metadata" . | nindent 2 }}
  {{- if not .Values.plainManifest }}
  annotations:
    vard-http/owner: {{ include "vard.owner" . }}
    vard-http/peer-url: {{ include "vard.peerUrl" (list . "POD") }}
    vard-http/rollout-checksum: {{ include "vard.rolloutChecksum" . | quote }}
    vard-http/ignored-values: {{ include "vard.ignoredValues" . | quote }}
  {{- end }}
spec:
  replicas: {{ .Values.replicaCount }}  # `kubectl scale` does not change the cluster's membership.
  serviceName: {{ include "vard.headless" . }}
  podManagementPolicy: Parallel  # The first pod cannot become ready alone.
  minReadySeconds: {{ .Values.minReadySeconds }}
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  template:
    {{- include "vard.podTemplate" . }}
  {{- with .Values.persistence }}
  {{- if .enabled }}
  volumeClaimTemplates:
    - metadata:
        name: data
        {{- with .annotations }}
        annotations: {{- toYaml . | nindent 10 }}
        {{- end }}
      spec:
        accessModes: {{ toJson .accessModes }}
        {{- with .storageClass | default $.Values.global.defaultStorageClass }}
        storageClassName: {{ eq . "-" | ternary "" . | quote }}
        {{- end }}
        {{- with .selector }}
        selector: {{- toYaml . | nindent 10 }}
        {{- end }}
        resources:
          requests:
            storage: {{ .size }}
  {{- end }}
  {{- end }}

{{- define "vard.podTemplate" }}
    {{- $volumes := include "vard.volumes" . | fromYaml }}
    {{- $selector := include "vard.selector" . | fromYaml }}
    metadata:
      labels: {{- merge dict $selector .Values.podLabels .Values.commonLabels | toYaml | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "vard.podSettings" . | nindent 6 }}
      {{- with .Values.serviceAccount.name }}
      serviceAccountName: {{ . }}
      {{- end }}
      {{- $labelSelector := dict "matchLabels" $selector }}
      {{- $sameNode := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $labelSelector }}
      {{- if .Values.affinity }}
      affinity: {{- toYaml .Values.affinity | nindent 8 }}
      {{- else if eq .Values.podAntiAffinityPreset "hard" }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution: {{- list $sameNode | toYaml | nindent 12 }}
      {{- else if .Values.podAntiAffinityPreset }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {{- toYaml $sameNode | nindent 16 }}
      {{- end }}
      topologySpreadConstraints:
        {{- with .Values.topologySpreadConstraints }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {{- toYaml $labelSelector | nindent 12 }}
        {{- end }}
      containers:
        - name: vard-http
          {{- include "vard.containerSettings" . | nindent 10 }}
          command:
            - etcd
            {{- range concat (include "vard.flags" . | splitList "\n" | compact) .Values.extraArgs }}
            - {{ trim . | quote }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            {{- if .Values.plainManifest }}
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            {{- else }}
            - name: INITIAL_CLUSTER
              valueFrom:
                configMapKeyRef: {name: {{ include "vard.fullname" . }}, key: initial-cluster}
            # Only one member may get this setting, so it comes from its pod.
            - name: VARD_FORCE_NEW_CLUSTER
              valueFrom:
                fieldRef: {fieldPath: "metadata.annotations['vard-http/force-new-cluster']"}
            {{- end }}
            {{- if and .Values.standbyOf .Values.auth.rbac.create }}
            - name: VARD_STANDBY_PASSWORD
              valueFrom:
                secretKeyRef:
                  name: {{ include "etcd.secretName" . }}
                  key: {{ include "etcd.secretPasswordKey" . }}
            {{- end }}
            {{- with .Values.extraEnvVars }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- if or .Values.extraEnvVarsCM .Values.extraEnvVarsSecret }}
          envFrom:
            {{- with .Values.extraEnvVarsCM }}
            - configMapRef: {name: {{ tpl . $ }}}
            {{- end }}
            {{- with .Values.extraEnvVarsSecret }}
            - secretRef: {name: {{ tpl . $ }}}
            {{- end }}
          {{- end }}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          # Only readiness depends on a quorum: a restart would not help a member that lacks one.
          startupProbe:
            httpGet: {port: metrics, path: /livez}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 30
          livenessProbe:
            httpGet: {port: metrics, path: /livez}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 8
          readinessProbe:
            httpGet: {port: metrics, path: "/readyz{{ if .Values.standbyOf }}?exclude=non_learner{{ end }}"}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 3
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/vard-http}
            {{- range $name, $volume := $volumes }}
            - {name: {{ $name }}, mountPath: {{ $volume.path }}}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      {{- $sources := .Values.extraVolumes }}
      {{- range $name, $volume := $volumes }}
      {{- $sources = append $sources (set (omit $volume "path") "name" $name) }}
      {{- end }}
      {{- if not .Values.persistence.enabled }}
      {{- $sources = append $sources (dict "name" "data" "emptyDir" dict) }}
      {{- end }}
      {{- with $sources }}
      volumes: {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
