{{/* Takes values, their defaults and their path. Gives the paths that the defaults lack. */}}
{{- define "vard.unknownKeys" -}}
{{- $defaults := index . 1 }}
{{- $path := index . 2 }}
{{- $passedOn := list "resources" "podSecurityContext" "containerSecurityContext" }}
{{- range $key, $value := index . 0 }}
{{- $default := get $defaults $key }}
{{- if not (hasKey $defaults $key) }}
{{- printf " %s%s" $path $key }}
{{- else if and $default (kindIs "map" $default) (not (has $key $passedOn)) }}
{{- include "vard.unknownKeys" (list $value $default (printf "%s%s." $path $key)) }}
{{- end }}
{{- end }}
{{- end }}

{{- define "vard.ignoredValues" -}}
{{ include "vard.unknownKeys" (list .Values (.Files.Get "files/defaults.yaml" | fromYaml) "") | trim }}
{{- end }}

{{/* Rejects what the schema cannot express. */}}
{{- define "vard.checkValues" -}}
{{- $values := .Values }}
{{- $rbac := $values.auth.rbac }}
{{- if ($values.disasterRecovery).enabled }}
{{- fail "disasterRecovery is not supported: use backup and startFromSnapshot" }}
{{- end }}
{{- range $key, $value := pick $values "configuration" "existingConfigmap" "command" "args" }}
{{- if $value }}
{{- fail (printf "%s is not supported: use extraArgs" $key) }}
{{- end }}
{{- end }}
{{- /* A parent chart keeps values of its own among ours, so only there are they tolerated. */}}
{{- if not (contains "/charts/" .Template.BasePath) }}
{{- with include "vard.ignoredValues" . }}
{{- fail (printf "unknown values: %s; `helm show values` lists the known ones" .) }}
{{- end }}
{{- end }}
{{- $hasRegistry := or $values.global.imageRegistry $values.image.registry (contains "/" $values.image.repository) }}
{{- if or (not $hasRegistry) (contains "bitnami" $values.image.repository) }}
{{- fail "set image.registry and image.repository to where you have pushed the image of vard-http" }}
{{- end }}
{{- if gt (len (include "vard.fullname" .)) 52 }}
{{- fail "a StatefulSet's name may have 52 characters: set a shorter fullnameOverride" }}
{{- end }}
{{- range $side, $auth := pick $values.auth "client" "peer" }}
{{- if and $auth.existingSecret $auth.issuerRef }}
{{- fail (printf "auth.%s takes either existingSecret or issuerRef" $side) }}
{{- end }}
{{- if and (or $auth.existingSecret $auth.issuerRef $auth.enableAuthentication) (not $auth.secureTransport) }}
{{- fail (printf "auth.%s has settings for TLS: set its secureTransport to true" $side) }}
{{- end }}
{{- end }}
{{- if and $values.backup.url $values.backup.existingClaim }}
{{- fail "backup takes either url or existingClaim" }}
{{- end }}
{{- with $values.startFromSnapshot }}
{{- if and .enabled (eq (empty .url) (empty .existingClaim)) }}
{{- fail "startFromSnapshot takes either url or existingClaim" }}
{{- end }}
{{- if and $.Release.IsInstall (not .enabled) (or .url .existingClaim) }}
{{- fail "the cluster would start empty: set startFromSnapshot.enabled, or remove its url and existingClaim" }}
{{- end }}
{{- if and .enabled $values.standbyOf }}
{{- fail "startFromSnapshot and standbyOf exclude each other" }}
{{- end }}
{{- end }}
{{- if and $rbac.create (or $values.standbyOf $values.startFromSnapshot.enabled) }}
{{- if not (or $rbac.rootPassword $rbac.existingSecret (lookup "v1" "Secret" .Release.Namespace (include "etcd.secretName" .))) }}
{{- fail "the users come with the data: set auth.rbac.rootPassword or existingSecret to its root password, or auth.rbac.create=false if it has no auth" }}
{{- end }}
{{- end }}
{{- end }}

{{/* Rejects the changes that no rolling update can make. `helm template` sees no StatefulSets. */}}
{{- define "vard.checkUpgrade" -}}
{{- $steps := "1. Keep this release as it is. 2. Install a second one with standbyOf. 3. Run `vardctl standby takeover`. See docs/guides/helm.md" }}
{{- $url := include "vard.peerUrl" (list . "POD") }}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
{{- $annotations := .metadata.annotations | default dict }}
{{- $oldUrl := get $annotations "vard-http/peer-url" }}
{{- $isOurs := eq (get $annotations "vard-http/owner") (include "vard.owner" $) }}
{{- if and (or $isOurs (eq .metadata.name (include "vard.fullname" $))) (ne $oldUrl $url) }}
{{- if $oldUrl }}
{{- fail (printf "the members' URLs cannot change from %s to %s. %s" $oldUrl $url $steps) }}
{{- end }}
{{- fail (printf "the StatefulSet %s is not from this chart, and its pods cannot be replaced in place. %s" .metadata.name $steps) }}
{{- end }}
{{- if $isOurs }}
{{- $isRollingOut := ne (toString .status.currentRevision) (toString .status.updateRevision) }}
{{- if and $isRollingOut .status.readyReplicas (eq (int $.Values.replicaCount) 1) (gt (int .spec.replicas) 1) }}
{{- fail "an earlier change has not reached all pods, and could stop the only member that would be left. Repair the pods or roll back, and wait for `kubectl rollout status`" }}
{{- end }}
{{- include "vard.checkVolumeSize" (list $ .) }}
{{- include "vard.checkProtections" (list $ .) }}
{{- end }}
{{- end }}
{{- end }}

{{/*
Takes the root context and the present StatefulSet. An upgrade without the earlier values resets
them, which must not turn a protection off. The consent names a generation, so it holds only once.
*/}}
{{- define "vard.checkProtections" -}}
{{- $ := first . }}
{{- $set := last . }}
{{- $old := list }}
{{- range $set.spec.template.spec.containers }}
{{- $old = concat $old (.command | default list) }}
{{- end }}
{{- $new := concat (include "vard.flags" $ | splitList "\n") $.Values.extraArgs }}
{{- $lost := list }}
{{- range list "--cert-file" "--client-cert-auth" "--backup-dir" "--backup-recipient" }}
{{- $pattern := printf "(?m)^%s(=|$)" . }}
{{- if and (regexMatch $pattern (join "\n" $old)) (not (regexMatch $pattern (join "\n" $new))) }}
{{- $lost = append $lost . }}
{{- end }}
{{- end }}
{{- $generation := int64 $set.metadata.generation | toString }}
{{- if and $lost (ne (get $set.metadata.annotations "vard-http/drop-protection") $generation) }}
{{- fail (printf "the members would lose %s. Keep the earlier values, with --reuse-values or your values file. If you mean it, first run `kubectl --namespace %s annotate --overwrite statefulset %s vard-http/drop-protection=%s`" (join ", " $lost) $.Release.Namespace $set.metadata.name $generation) }}
{{- end }}
{{- end }}

{{/* Takes the root context and the present StatefulSet, whose claim template is immutable. */}}
{{- define "vard.checkVolumeSize" -}}
{{- $ := first . }}
{{- $set := last . }}
{{- $new := toString $.Values.persistence.size }}
{{- range $set.spec.volumeClaimTemplates }}
{{- $old := .spec.resources.requests.storage }}
{{- $growth := subf (include "vard.bytes" $new) (include "vard.bytes" $old) }}
{{- $kubectl := printf "kubectl --namespace %s" $.Release.Namespace }}
{{- $orphan := printf "While all pods are ready, run `%s delete statefulset %s --cascade=orphan`, which leaves the pods running, and upgrade with the size as the only change" $kubectl $set.metadata.name }}
{{- if le $growth -1.0 }}
{{- fail (printf "volumes cannot shrink: keep persistence.size at %s. Or change it for new volumes only. %s" $old $orphan) }}
{{- else if ge $growth 1.0 }}
{{- $claims := list }}
{{- range until (int $set.spec.replicas) }}
{{- $claims = append $claims (printf "data-%s-%d" $set.metadata.name .) }}
{{- end }}
{{- $patch := dict "spec" (dict "resources" (dict "requests" (dict "storage" $new))) | toJson }}
{{- fail (printf "Helm cannot enlarge the volumes. 1. If their class allows it, run `%s patch pvc %s -p '%s'`. 2. %s. See docs/guides/helm.md#larger-volumes" $kubectl (join " " $claims) $patch $orphan) }}
{{- end }}
{{- end }}
{{- end }}

{{/* Takes a quantity. Kubernetes stores 1024Mi as 1Gi, so the texts cannot be compared. */}}
{{- define "vard.bytes" -}}
{{- $unit := regexFind "[A-Za-z]*$" . }}
{{- $factors := dict "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 }}
{{- mulf (trimSuffix $unit .) (get $factors $unit | default 1) }}
{{- end }}

{{/* Takes a generated Secret's data, and the names that its certificate should have. */}}
{{- define "vard.checkDnsNames" -}}
{{- $der := regexReplaceAll `-----[A-Z ]+-----|\s` (get (first .) "tls.crt" | b64dec) "" | b64dec }}
{{- range last . }}
{{- /* Helm cannot parse a certificate. In DER, a name below 128 bytes follows its length. */}}
{{- if not (contains (lt (len .) 128 | ternary (printf "%c%s" (len .) .) .) $der) }}
{{- fail (printf "the generated certificate lacks %s, and cannot be issued again, because the key of its CA is not kept. Remove that name from extraDnsNames, or let the clients trust a CA of your own, and then set auth.client.existingSecret or issuerRef" .) }}
{{- end }}
{{- end }}
{{- end }}

{{/* Identifies the StatefulSet even if an upgrade would rename it, and so start an empty cluster. */}}
{{- define "vard.owner" -}}
{{ .Release.Name }}/{{ dir .Template.BasePath }}
{{- end }}
