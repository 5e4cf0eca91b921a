{{/*
The pod of a job, from the context and the arguments of ringkv. They are followed by the place of the backups and by the login.
`helm upgrade --reuse-values` does not bring the defaults of values that are new, so these stand here, too.
*/}}
{{- define "ringkv.jobPod" -}}
{{- $root := first . -}}
{{- $values := $root.Values -}}
{{- $backup := $values.backup | default dict -}}
{{- $words := last . -}}
{{- if and $backup.remote $backup.existingClaim -}}
{{- fail "backup: give either remote or existingClaim" -}}
{{- else if and $backup.remote (regexMatch "^:?[^:]*[,=]|://" $backup.remote) -}}
{{- fail "backup.remote: write it as :s3:BUCKET/PATH, and put all options and credentials into backup.existingSecret" -}}
{{- else if $backup.remote -}}
{{- $words = append $words (printf "--remote=%s" $backup.remote) -}}
{{- else -}}
{{- $words = append $words (ternary "--to=/backups" "--from=/backups" (eq (first $words) "backup")) -}}
{{- end -}}
{{- if $values.tls.enabled -}}
{{- $words = concat $words (list "--tls" "--cacert=/etc/ringkv/tls/ca.crt" "--cert=/etc/ringkv/tls/tls.crt" "--key=/etc/ringkv/tls/tls.key") -}}
{{- $words = append $words (printf "--sni=%s" (include "ringkv.serviceHost" $root)) -}}
{{- end -}}
{{- $podContext := include "ringkv.podSecurityContext" $root | fromYaml -}}
metadata:
  labels:
    # No Service may select this pod.
    app.kubernetes.io/name: {{ printf "%s-%s" (include "ringkv.app" $root) (first $words) | quote }}
    app.kubernetes.io/instance: {{ $root.Release.Name | quote }}
    {{- with $values.podLabels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- if or (has "--follow" $words) (has "--every" $words) }}
  # It finishes its work when it is stopped.
  terminationGracePeriodSeconds: 180
  {{- else }}
  restartPolicy: Never
  {{- end }}
  serviceAccountName: {{ $backup.serviceAccountName | default (include "ringkv.name" $root) | quote }}
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    {{- toYaml $podContext | nindent 4 }}
  {{- range $key, $value := pick $values "imagePullSecrets" "priorityClassName" "nodeSelector" "tolerations" }}
  {{- if $value }}
  {{- dict $key $value | toYaml | nindent 2 }}
  {{- end }}
  {{- end }}
  {{- if $backup.remote }}
  initContainers:
    # The image of ringkv has no other program.
    - name: rclone
      image: {{ $backup.rcloneImage | default "rclone/rclone:1.73" | quote }}
      command: [cp, /usr/local/bin/rclone, /tools/]
      {{- $context := deepCopy ($values.securityContext | default dict) }}
      {{- if not (or $context.runAsUser $podContext.runAsUser ($root.Capabilities.APIVersions.Has "security.openshift.io/v1")) }}
      {{- $_ := set $context "runAsUser" 65532 }}
      {{- end }}
      securityContext:
        {{- toYaml $context | nindent 8 }}
      resources:
        {{- toYaml ($backup.resources | default dict) | nindent 8 }}
      volumeMounts:
        - { name: tools, mountPath: /tools }
  {{- end }}
  containers:
    - name: {{ first $words }}
      image: {{ include "ringkv.image" $root | quote }}
      imagePullPolicy: {{ $values.image.pullPolicy }}
      command:
        - ringkv
        {{- range $words }}
        - {{ replace "$" "$$" . | quote }}
        {{- end }}
      env:
        - { name: RINGKV_PASSWORD, valueFrom: { secretKeyRef: {{ include "ringkv.passwordRef" $root }} } }
        {{- if $backup.remote }}
        - { name: RCLONE_CONFIG, value: /dev/null }
        {{- end }}
      {{- with $backup.existingSecret }}
      envFrom:
        - secretRef: { name: {{ quote . }} }
      {{- end }}
      resources:
        {{- toYaml ($backup.resources | default dict) | nindent 8 }}
      securityContext:
        {{- toYaml $values.securityContext | nindent 8 }}
      terminationMessagePolicy: FallbackToLogsOnError
      volumeMounts:
        # Large values pass through this directory, and so do the files of a remote.
        - { name: temporary, mountPath: /tmp }
        {{- if $backup.remote }}
        - { name: tools, mountPath: /usr/local/sbin, readOnly: true }
        {{- else }}
        - { name: backups, mountPath: /backups }
        {{- end }}
        {{- if $values.tls.enabled }}
        - { name: tls, mountPath: /etc/ringkv/tls, readOnly: true }
        {{- end }}
  volumes:
    - { name: temporary, emptyDir: {} }
    {{- if $backup.remote }}
    - { name: tools, emptyDir: {} }
    {{- else }}
    - name: backups
      persistentVolumeClaim: { claimName: {{ include "ringkv.backupClaim" $root | quote }} }
    {{- end }}
    {{- if $values.tls.enabled }}
    - name: tls
      secret: { secretName: {{ include "ringkv.tlsSecret" $root | quote }} }
    {{- end }}
{{- end -}}

{{- define "ringkv.backupClaim" -}}
{{ (.Values.backup).existingClaim | default (printf "%s-backups" (include "ringkv.name" .)) }}
{{- end -}}

{{/* The metadata of a job, from the context and the end of its name. The name of a CronJob may have 52 characters. */}}
{{- define "ringkv.jobMetadata" -}}
{{- $root := first . -}}
name: {{ printf "%s%s" (include "ringkv.name" $root | trunc 45 | trimSuffix "-") (last .) | quote }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- include "ringkv.labels" $root | nindent 2 }}
{{- end -}}

{{/* One such pod that keeps running, from the context, the end of its name and the arguments of ringkv. */}}
{{- define "ringkv.jobDeployment" -}}
{{- $root := first . -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "ringkv.jobMetadata" (initial .) | nindent 2 }}
spec:
  replicas: {{ min 1 (int $root.Values.replicaCount) }}
  strategy: { type: Recreate }
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ printf "%s-%s" (include "ringkv.app" $root) (first (last .)) | quote }}
      app.kubernetes.io/instance: {{ $root.Release.Name | quote }}
  template:
    {{- include "ringkv.jobPod" (list $root (last .)) | nindent 4 }}
{{- end -}}
