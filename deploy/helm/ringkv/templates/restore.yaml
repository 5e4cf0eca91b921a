{{- $restore := .Values.restore | default dict }}
{{- if and $restore.follow (or (not $restore.enabled) $restore.name $restore.at) }}
{{- fail "restore.follow: it needs restore.enabled, and takes neither restore.name nor restore.at" }}
{{- end }}
{{- if and $restore.enabled .Values.replicaCount }}
{{- $words := list "restore" (printf "--nodes=%d" (int .Values.replicaCount)) (printf "--retry-for=%d" (int .Values.startupSeconds)) }}
{{- range until 3 }}
{{- $words = append $words (printf "--addr=%s-%d.%s:6379" (include "ringkv.name" $) . (include "ringkv.podDomain" $)) }}
{{- end }}
{{- range $key, $value := pick $restore "name" "at" }}
{{- if $value }}
{{- $words = append $words (printf "--%s=%s" $key $value) }}
{{- end }}
{{- end }}
{{- if $restore.anyway }}
{{- $words = append $words "--anyway" }}
{{- end }}
{{- if $restore.follow }}
{{ include "ringkv.jobDeployment" (list . "-standby" (append $words "--follow")) }}
{{- else }}
# A job cannot be changed, so each revision has its own. It does nothing in a cluster that has keys or was restored before.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "ringkv.jobMetadata" (list . (printf "-restore-%d" .Release.Revision)) | nindent 2 }}
spec:
  template:
    {{- include "ringkv.jobPod" (list . (concat $words (list "--if-new" "--or-take-over"))) | nindent 4 }}
{{- end }}
{{- end }}
