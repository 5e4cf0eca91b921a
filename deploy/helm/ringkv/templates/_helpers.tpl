{{/*
Kubernetes adds 11 characters to the name of a StatefulSet in a label, which may have 63.
The chart of 0.3.0 has left an alias out of the name, and such an installation keeps its name with its volumes.
*/}}
{{- define "ringkv.name" -}}
{{- $word := .Values.nameOverride | default "ringkv" | toString -}}
{{- $name := ternary .Release.Name (printf "%s-%s" .Release.Name $word) (contains $word .Release.Name) | trunc 52 | trimSuffix "-" -}}
{{- if .Values.fullnameOverride -}}
{{- $name = .Values.fullnameOverride -}}
{{- else if and (ne .Chart.Name "ringkv") (not .Values.nameOverride) -}}
{{- $owner := dig "metadata" "labels" "helm.sh/chart" "" (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) -}}
{{- if not (regexMatch (printf "^%s-[0-9]+[.]" .Chart.Name) $owner) -}}
{{- $name = printf "%s-%s" .Release.Name (include "ringkv.alias" .) -}}
{{- end -}}
{{- end -}}
{{- $name | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{- define "ringkv.alias" -}}
{{ .Chart.Name | lower | replace "_" "-" }}
{{- end -}}

{{/* What tells the clusters of one release apart. A StatefulSet cannot change its selector, so one that exists keeps its own. */}}
{{- define "ringkv.app" -}}
{{- $app := .Values.nameOverride | default (include "ringkv.alias" .) | toString -}}
{{- if ne $app "ringkv" -}}
{{- $app = dig "spec" "selector" "matchLabels" "app.kubernetes.io/name" $app (lookup "apps/v1" "StatefulSet" .Release.Namespace (include "ringkv.name" .)) -}}
{{- end -}}
{{- $app -}}
{{- end -}}

{{- define "ringkv.selector" -}}
app.kubernetes.io/name: {{ include "ringkv.app" . | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "ringkv.labels" -}}
{{ include "ringkv.selector" . }}
app.kubernetes.io/part-of: ringkv
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end -}}

{{/* The metadata of an object in the namespace, from the context and the end of its name. More labels may follow. */}}
{{- define "ringkv.metadata" -}}
{{- $root := first . -}}
name: {{ printf "%s%s" (include "ringkv.name" $root) (last .) | quote }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- include "ringkv.labels" $root | nindent 2 }}
{{- end -}}

{{/* The annotations of an object that is no part of a revision. So neither a rollback nor an uninstall touches it. */}}
{{- define "ringkv.createdOnce" -}}
helm.sh/hook: pre-install,pre-upgrade
helm.sh/resource-policy: keep
{{- end -}}

{{/* What follows the name of a pod in the DNS. */}}
{{- define "ringkv.podDomain" -}}
{{ include "ringkv.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "ringkv.serviceHost" -}}
{{ include "ringkv.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "ringkv.authSecret" -}}
{{ .Values.auth.existingSecret | default (include "ringkv.name" .) }}
{{- end -}}

{{- define "ringkv.passwordRef" -}}
{ name: {{ include "ringkv.authSecret" . | quote }}, key: {{ .Values.auth.passwordKey | quote }} }
{{- end -}}

{{- define "ringkv.tlsSecret" -}}
{{ .Values.tls.existingSecret | default (printf "%s-tls" (include "ringkv.name" .)) }}
{{- end -}}

{{/* A tag such as 1234567 is a number in YAML, which would be printed with an exponent. */}}
{{- define "ringkv.image" -}}
{{- $tag := .Values.image.tag | default .Chart.AppVersion -}}
{{- $tag = ternary $tag (toJson $tag) (kindIs "string" $tag) -}}
{{ printf "%s:%s" .Values.image.repository $tag }}{{ with .Values.image.digest }}@{{ . }}{{ end }}
{{- end -}}

{{/* A quantity of Kubernetes in thousandths. */}}
{{- define "ringkv.thousandths" -}}
{{- $unit := regexFind "[A-Za-z]*$" (toString .) -}}
{{- $factor := get (dict "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776) $unit -}}
{{ mulf (trimSuffix $unit (toString .)) ($factor | default 1) 1000 | int64 }}
{{- end -}}

{{/* Kubernetes refuses a request above its limit, as the default one is beside a lower limit. */}}
{{- define "ringkv.resources" -}}
{{- $resources := deepCopy (.Values.resources | default dict) -}}
{{- range $name, $request := $resources.requests -}}
{{- $limit := get ($resources.limits | default dict) $name -}}
{{- if and $limit (gt (include "ringkv.thousandths" $request | int64) (include "ringkv.thousandths" $limit | int64)) -}}
{{- $_ := set $resources.requests $name $limit -}}
{{- end -}}
{{- end -}}
{{ toYaml $resources }}
{{- end -}}

{{/* OpenShift gives each namespace users and groups of its own, and refuses those of the image. */}}
{{- define "ringkv.podSecurityContext" -}}
{{- $context := .Values.podSecurityContext | default dict -}}
{{- if and (.Capabilities.APIVersions.Has "security.openshift.io/v1") (eq (int $context.fsGroup) 65532) -}}
{{- $context = omit $context "fsGroup" -}}
{{- end -}}
{{ toYaml $context }}
{{- end -}}
