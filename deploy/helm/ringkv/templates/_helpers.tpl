{{/* Kubernetes adds 11 characters to the name of a StatefulSet in a label, which may have 63. */}}
{{- define "ringkv.name" -}}
{{- $derived := ternary .Release.Name (printf "%s-ringkv" .Release.Name) (contains "ringkv" .Release.Name) -}}
{{- .Values.fullnameOverride | default $derived | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{- define "ringkv.selector" -}}
app.kubernetes.io/name: ringkv
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "ringkv.labels" -}}
{{ include "ringkv.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end -}}

{{/* The metadata of an object in the namespace, from the context and the end of its name. More labels may follow. */}}
{{- define "ringkv.metadata" -}}
{{- $root := first . -}}
name: {{ include "ringkv.name" $root }}{{ last . }}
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
