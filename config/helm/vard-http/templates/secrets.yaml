{{- /*
These Secrets belong to the data, so they outlive the release as the volumes do. They are immutable,
because a tool that renders without `lookup` would otherwise replace them at every sync.
*/}}
{{- $fullname := include "vard.fullname" . }}
{{- $rbac := .Values.auth.rbac }}
{{- if and $rbac.create (not $rbac.existingSecret) }}
{{- $stored := lookup "v1" "Secret" .Release.Namespace $fullname | dig "data" "etcd-root-password" "" }}
{{- $password := b64enc $rbac.rootPassword | default $stored | default (randAlphaNum 32 | b64enc) }}
{{- if and $stored (ne $stored $password) }}
{{- fail (printf "auth.rbac.rootPassword differs from the Secret %s, and would not change root's password. 1. Run `vardctl user passwd --v3 root`. 2. Delete the Secret. 3. Try again" $fullname) }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $fullname }}
  {{- include "vard.metadata" . | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep
immutable: true
data:
  etcd-root-password: {{ quote $password }}
{{- end }}

{{- range $side, $auth := pick .Values.auth "client" "peer" }}
{{- if and $auth.secureTransport (not $auth.existingSecret) }}
{{- $secret := (include "vard.tls" (list $ $side) | fromYaml).secret }}
{{- $hosts := list (printf "*.%s" (include "vard.domain" $)) }}
{{- if eq $side "client" }}
{{- $service := printf "%s.%s" $fullname $.Release.Namespace }}
{{- $services := list $fullname $service (printf "%s.svc" $service) (printf "%s.svc.%s" $service $.Values.clusterDomain) }}
{{- $hosts = concat $hosts $services (list "localhost") $auth.extraDnsNames }}
{{- end }}
---
{{- if $auth.issuerRef }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $secret }}
  {{- include "vard.metadata" $ | nindent 2 }}
spec:
  secretName: {{ $secret }}
  issuerRef: {{ toJson $auth.issuerRef }}
  dnsNames: {{ toJson $hosts }}
  usages: [digital signature, key encipherment, server auth, client auth]
{{- else }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $secret }}
  {{- include "vard.metadata" $ | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep
type: kubernetes.io/tls
immutable: true
data:
  {{- with (lookup "v1" "Secret" $.Release.Namespace $secret).data }}
  {{- include "vard.checkDnsNames" (list . ($auth.extraDnsNames | default list)) }}
  {{- toYaml . | nindent 2 }}
  {{- else }}
  {{- $days := 3650 }}
  {{- $ca := genCA (printf "%s %s CA" $fullname $side) $days }}
  {{- $pair := genSignedCert (printf "%s-%s" $fullname $side) nil $hosts $days $ca }}
  ca.crt: {{ b64enc $ca.Cert }}
  tls.crt: {{ b64enc $pair.Cert }}
  tls.key: {{ b64enc $pair.Key }}
  {{- end }}
{{- end }}
{{- end }}
{{- end }}
