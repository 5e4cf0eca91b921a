{{- $name := include "ringkv.name" . }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if ne $.Values.tls.enabled (dig "spec" "template" "metadata" "annotations" "ringkv/cluster.toml" "" . | contains "\ntls_port ") }}
{{- fail "tls.enabled cannot change, because nodes with and without TLS do not reach each other; install a new release and import the data" }}
{{- end }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "ringkv.metadata" (list . "") | nindent 2 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ .Values.replicaCount }}
  # One node alone never gets ready.
  podManagementPolicy: Parallel
  # Without the partition, a pod that is deleted before its turn comes back with the former values.
  updateStrategy: { type: RollingUpdate, rollingUpdate: { partition: 0 } }
  minReadySeconds: {{ int .Values.minReadySeconds }}
  selector:
    matchLabels:
      {{- include "ringkv.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "ringkv.selector" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        # The pod's file comes from here. Unlike a ConfigMap, it stays as it is until the rollout replaces the pod, so a
        # mistake in the settings reaches only one node.
        ringkv/cluster.toml: |
          {{- include "ringkv.clusterToml" . | nindent 10 }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ quote $name }}
      enableServiceLinks: false
      # The time that preStop may take, and time to stop.
      terminationGracePeriodSeconds: {{ add .Values.stopWaitSeconds .Values.drainSeconds 120 }}
      securityContext:
        {{- include "ringkv.podSecurityContext" . | nindent 8 }}
      {{- range $key, $value := pick .Values "imagePullSecrets" "priorityClassName" "nodeSelector" "tolerations" "affinity" }}
      {{- if $value }}
      {{- dict $key $value | toYaml | nindent 6 }}
      {{- end }}
      {{- end }}
      topologySpreadConstraints:
        {{- with .Values.topologySpreadConstraints }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "ringkv.selector" . | nindent 14 }}
        {{- if .Values.zones.enabled }}
        - topologyKey: {{ quote .Values.zones.label }}
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels:
              {{- include "ringkv.selector" . | nindent 14 }}
        {{- end }}
        {{- end }}
      containers:
        - name: ringkv
          image: {{ include "ringkv.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [ringkv, pod, run]
          env:
            - { name: RINGKV_NODE, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: RINGKV_ANNOUNCE, value: "$(RINGKV_NODE).{{ include "ringkv.podDomain" . }}:6379" }
            - { name: RINGKV_PORT, value: "6379" }
            - { name: RINGKV_DEFAULT_BIND, value: {{ quote .Values.bindAddress }} }
            - { name: RINGKV_CONFIG, value: /etc/ringkv/config/cluster.toml }
            - { name: RINGKV_DIR, value: /data/ringkv }
            - { name: RINGKV_SECRET_FILE, value: /etc/ringkv/auth/secret }
            - { name: RINGKV_REQUIREPASS, valueFrom: { secretKeyRef: {{ include "ringkv.passwordRef" . }} } }
            {{- if and .Values.sentinel.enabled .Values.sentinel.auth }}
            - { name: RINGKV_SENTINEL_REQUIREPASS, valueFrom: { secretKeyRef: {{ include "ringkv.passwordRef" . }} } }
            {{- end }}
            - { name: RINGKV_POD_DRAIN, value: {{ quote .Values.drainSeconds }} }
            - { name: RINGKV_POD_WAIT, value: {{ quote .Values.stopWaitSeconds }} }
            {{- if ((.Values.resources).limits).memory }}
            - { name: RINGKV_POD_MEMORY_LIMIT, valueFrom: { resourceFieldRef: { resource: limits.memory, divisor: "1" } } }
            - { name: RINGKV_POD_MEMORY_PERCENT, value: {{ quote .Values.maxmemoryPercent }} }
            {{- end }}
            {{- if .Values.zones.enabled }}
            - { name: RINGKV_POD_ZONE_LABEL, value: {{ quote .Values.zones.label }} }
            {{- end }}
          ports:
            - { name: redis, containerPort: 6379 }
            - { name: http, containerPort: 8001 }
            {{- if .Values.sentinel.enabled }}
            - { name: sentinel, containerPort: 26379 }
            {{- end }}
          resources:
            {{- include "ringkv.resources" . | nindent 12 }}
          securityContext:
            {{- toYaml .Values.securityContext | nindent 12 }}
          terminationMessagePolicy: FallbackToLogsOnError
          lifecycle:
            preStop:
              exec: { command: [ringkv, pod, stop] }
          # The node answers once it is a member and has loaded its data.
          startupProbe:
            httpGet: { path: /health/live, port: http }
            periodSeconds: 2
            failureThreshold: {{ div .Values.startupSeconds 2 }}
            terminationGracePeriodSeconds: 60
          livenessProbe:
            httpGet: { path: /health/live, port: http }
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 60
          readinessProbe:
            # Clients stay away until a restore has ended.
            httpGet: { path: /health/{{ if (.Values.restore).enabled }}restored{{ else }}ready{{ end }}, port: http }
            periodSeconds: 2
            timeoutSeconds: 2
          volumeMounts:
            - { name: data, mountPath: /data }
            # A backup or an export that runs here would otherwise hold large values in the node's memory.
            - { name: temporary, mountPath: /tmp }
            - { name: config, mountPath: /etc/ringkv/config, readOnly: true }
            - { name: auth, mountPath: /etc/ringkv/auth, readOnly: true }
            {{- if .Values.tls.enabled }}
            - { name: tls, mountPath: /etc/ringkv/tls, readOnly: true }
            {{- end }}
      volumes:
        - { name: temporary, emptyDir: {} }
        - name: config
          downwardAPI:
            items:
              - { path: cluster.toml, fieldRef: { fieldPath: "metadata.annotations['ringkv/cluster.toml']" } }
        - name: auth
          secret:
            secretName: {{ include "ringkv.authSecret" . | quote }}
            items:
              - { path: secret, key: {{ quote .Values.auth.secretKey }} }
        {{- if .Values.tls.enabled }}
        - name: tls
          secret:
            secretName: {{ include "ringkv.tlsSecret" . | quote }}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources: { requests: { storage: {{ .Values.persistence.size }} } }
