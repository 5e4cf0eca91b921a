{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "ringkv.metadata" (list . "") | nindent 2 }}
    {{- with .Values.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  # The alert rules of ringkv expect the job `ringkv`.
  jobLabel: app.kubernetes.io/part-of
  selector:
    matchLabels:
      {{- include "ringkv.selector" . | nindent 6 }}
      app.kubernetes.io/component: nodes
  endpoints:
    - port: http
      path: /metrics
      interval: {{ .Values.serviceMonitor.interval }}
      basicAuth:
        {{- with .Values.serviceMonitor.existingSecret }}
        username: { name: {{ quote . }}, key: username }
        password: { name: {{ quote . }}, key: password }
        {{- else }}
        username: { name: {{ include "ringkv.name" . }}-monitor, key: username }
        password: {{ include "ringkv.passwordRef" . }}
        {{- end }}
      {{- if .Values.tls.enabled }}
      {{- $secret := include "ringkv.tlsSecret" . | quote }}
      scheme: https
      tlsConfig:
        serverName: {{ include "ringkv.serviceHost" . }}
        ca: { secret: { name: {{ $secret }}, key: ca.crt } }
        {{- if .Values.tls.authClients }}
        cert: { secret: { name: {{ $secret }}, key: tls.crt } }
        keySecret: { name: {{ $secret }}, key: tls.key }
        {{- end }}
      {{- end }}
{{- if not .Values.serviceMonitor.existingSecret }}
---
# A ServiceMonitor takes even the name of the user only from a Secret.
apiVersion: v1
kind: Secret
metadata:
  {{- include "ringkv.metadata" (list . "-monitor") | nindent 2 }}
data:
  username: {{ b64enc "default" }}
{{- end }}
{{- end }}
