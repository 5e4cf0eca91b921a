{{- $backup := .Values.backup | default dict }}
{{- if and $backup.enabled (not (.Values.restore).follow) }}
{{- /* The Service has no nodes while they wait for a restore, so no backup has a part of one. */}}
{{- $address := printf "--addr=%s:%d" (include "ringkv.serviceHost" .) (int .Values.service.port) }}
{{- $keep := printf "--keep=%d" ($backup.keep | default 7 | int) }}
{{- $pause := printf "--max-pause=%d" ($backup.maxPauseMs | default 150 | int) }}
{{- if $backup.everySeconds }}
{{ include "ringkv.jobDeployment" (list . "-backup" (list "backup" $address $keep $pause "--every" (int $backup.everySeconds | toString))) }}
{{- else }}
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "ringkv.jobMetadata" (list . "-backup") | nindent 2 }}
spec:
  schedule: {{ $backup.schedule | default "0 3 * * *" | quote }}
  suspend: {{ eq (int .Values.replicaCount) 0 }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: {{ $backup.deadlineSeconds | default 21600 | int }}
      template:
        {{- include "ringkv.jobPod" (list . (list "backup" $address $keep $pause)) | nindent 8 }}
{{- end }}
{{- $claim := include "ringkv.backupClaim" . }}
{{- if not (or $backup.remote $backup.existingClaim (lookup "v1" "PersistentVolumeClaim" .Release.Namespace $claim)) }}
---
# It lacks the labels of the release, so that it is not deleted together with the nodes' volumes.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ quote $claim }}
  namespace: {{ .Release.Namespace | quote }}
  annotations:
    {{- include "ringkv.createdOnce" . | nindent 4 }}
    # By default a hook is deleted before it is created again.
    helm.sh/hook-delete-policy: hook-failed
spec:
  accessModes: [ReadWriteOnce]
  {{- with $backup.storageClass | default .Values.persistence.storageClass }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources: { requests: { storage: {{ $backup.size | default "16Gi" }} } }
{{- end }}
{{- end }}
