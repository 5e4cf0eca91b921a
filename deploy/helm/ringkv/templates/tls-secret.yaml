{{- if and .Values.tls.enabled (not .Values.tls.existingSecret) }}
{{- if not (lookup "v1" "Secret" .Release.Namespace (include "ringkv.tlsSecret" .)) }}
{{- $name := include "ringkv.name" . }}
apiVersion: v1
kind: Secret
metadata:
  {{- include "ringkv.metadata" (list . "-tls") | nindent 2 }}
  annotations:
    {{- include "ringkv.createdOnce" . | nindent 4 }}
type: kubernetes.io/tls
data:
  {{- $hosts := list "localhost" (printf "*.%s" (include "ringkv.podDomain" .)) }}
  {{- range list $name (printf "%s-sentinel" $name) }}
  {{- $qualified := printf "%s.%s" . $.Release.Namespace }}
  {{- $hosts = concat $hosts (list . $qualified (printf "%s.svc" $qualified) (printf "%s.svc.%s" $qualified $.Values.clusterDomain)) }}
  {{- end }}
  {{- $authority := genCA (printf "%s-ca" $name) 3650 }}
  {{- $certificate := genSignedCert $name (list "127.0.0.1") $hosts 3650 $authority }}
  ca.crt: {{ b64enc $authority.Cert }}
  tls.crt: {{ b64enc $certificate.Cert }}
  tls.key: {{ b64enc $certificate.Key }}
{{- end }}
{{- end }}
