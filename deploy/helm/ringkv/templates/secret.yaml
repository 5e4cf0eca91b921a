{{- if not .Values.auth.existingSecret }}
{{- $found := lookup "v1" "Secret" .Release.Namespace (include "ringkv.authSecret" .) }}
{{- $kept := $found.data | default dict }}
{{- if not (and (hasKey $kept .Values.auth.passwordKey) (hasKey $kept .Values.auth.secretKey)) }}
apiVersion: v1
kind: Secret
metadata:
  {{- include "ringkv.metadata" (list . "") | nindent 2 }}
  annotations:
    {{- include "ringkv.createdOnce" . | nindent 4 }}
data:
  {{- range list .Values.auth.passwordKey .Values.auth.secretKey | uniq }}
  {{ quote . }}: {{ get $kept . | default (randAlphaNum 32 | b64enc) | quote }}
  {{- end }}
{{- end }}
{{- end }}
