{{- $name := include "ringkv.name" . }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "ringkv.metadata" (list . "") | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "ringkv.metadata" (list . "") | nindent 2 }}
rules:
  # The number of replicas tells a pod that is scaled away from one that restarts.
  - { apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ quote $name }}], verbs: [get] }
  {{- if .Values.zones.enabled }}
  - { apiGroups: [""], resources: [pods], verbs: [get] }
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "ringkv.metadata" (list . "") | nindent 2 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ quote $name }} }
subjects:
  - { kind: ServiceAccount, name: {{ quote $name }}, namespace: {{ .Release.Namespace | quote }} }
{{- if .Values.zones.enabled }}
{{- $globalName := printf "%s.%s" $name .Release.Namespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ quote $globalName }}
  labels:
    {{- include "ringkv.labels" . | nindent 4 }}
rules:
  - { apiGroups: [""], resources: [nodes], verbs: [get] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ quote $globalName }}
  labels:
    {{- include "ringkv.labels" . | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ quote $globalName }} }
subjects:
  - { kind: ServiceAccount, name: {{ quote $name }}, namespace: {{ .Release.Namespace | quote }} }
{{- end }}
