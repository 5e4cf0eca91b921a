{{- if and (.Values.restore).enabled .Values.replicaCount }}
# A job cannot be changed, so each revision has its own. It does nothing in a cluster that has keys or was restored before.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "ringkv.jobMetadata" (list . (printf "-restore-%d" .Release.Revision)) | nindent 2 }}
spec:
  template:
    {{- $words := list "restore" "--if-new" (printf "--nodes=%d" (int .Values.replicaCount)) (printf "--retry-for=%d" (int .Values.startupSeconds)) }}
    {{- range until 3 }}
    {{- $words = append $words (printf "--addr=%s-%d.%s:6379" (include "ringkv.name" $) . (include "ringkv.podDomain" $)) }}
    {{- end }}
    {{- with .Values.restore.name }}
    {{- $words = append $words (printf "--name=%s" .) }}
    {{- end }}
    {{- include "ringkv.jobPod" (list . $words) | nindent 4 }}
{{- end }}
