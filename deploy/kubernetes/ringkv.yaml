# Three nodes with a volume each. They need the image and the secret that docs/installing.md describes.
# The label managed-by tells these pods from those of the chart.
apiVersion: v1
kind: ConfigMap
metadata: { name: ringkv }
data:
  cluster.toml: |
    [server]
    http = "0.0.0.0:8001"
    maxmemory = "600mb"

    [[nodes]]
    id = "ringkv-0"
    addr = "0.0.0.0:6379"
    announce = "ringkv-0.ringkv-nodes:6379"

    [[nodes]]
    id = "ringkv-1"
    addr = "0.0.0.0:6379"
    announce = "ringkv-1.ringkv-nodes:6379"

    [[nodes]]
    id = "ringkv-2"
    addr = "0.0.0.0:6379"
    announce = "ringkv-2.ringkv-nodes:6379"
---
# The nodes' own names. Nodes must find each other before they are ready.
apiVersion: v1
kind: Service
metadata: { name: ringkv-nodes }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: ringkv, app.kubernetes.io/managed-by: kubectl }
  ports: [{ name: redis, port: 6379 }, { name: http, port: 8001 }, { name: sentinel, port: 26379 }]
---
# For clients: the nodes that are ready.
apiVersion: v1
kind: Service
metadata: { name: ringkv }
spec:
  selector: { app.kubernetes.io/name: ringkv, app.kubernetes.io/managed-by: kubectl }
  ports: [{ name: redis, port: 6379 }, { name: http, port: 8001 }, { name: sentinel, port: 26379 }]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: ringkv }
spec:
  maxUnavailable: 1 # N - W
  selector: { matchLabels: { app.kubernetes.io/name: ringkv, app.kubernetes.io/managed-by: kubectl } }
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: ringkv }
spec:
  serviceName: ringkv-nodes
  replicas: 3 # The nodes of cluster.toml.
  podManagementPolicy: Parallel # One node alone never gets ready.
  updateStrategy:
    type: RollingUpdate # It may stop a node while another one is down, which preStop holds up.
    rollingUpdate: { partition: 0 } # A pod that is deleted before its turn gets the new values, too.
  minReadySeconds: 10 # The others have to hear that a node counts again before the next one is replaced.
  selector: { matchLabels: { app.kubernetes.io/name: ringkv } }
  template:
    metadata: { labels: { app.kubernetes.io/name: ringkv, app.kubernetes.io/managed-by: kubectl } }
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 86500 # The day that preStop may wait, and time to stop.
      securityContext:
        runAsNonRoot: true
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: { matchLabels: { app.kubernetes.io/name: ringkv, app.kubernetes.io/managed-by: kubectl } }
      containers:
        - name: ringkv
          image: ringkv:0.7.0
          args: [--dir, /data/ringkv]
          env:
            - { name: RINGKV_CONFIG, value: /etc/ringkv/cluster.toml }
            - { name: RINGKV_NODE, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: RINGKV_REQUIREPASS, valueFrom: { secretKeyRef: { name: ringkv, key: password } } }
            - { name: RINGKV_SECRET, valueFrom: { secretKeyRef: { name: ringkv, key: secret } } }
            - { name: RINGKV_CLIENT_VIEW, value: single } # The service is a balancer. For cluster clients: cluster.
            - { name: RINGKV_SENTINEL_PORT, value: "26379" }
          ports:
            - { name: redis, containerPort: 6379 }
            - { name: http, containerPort: 8001 }
            - { name: sentinel, containerPort: 26379 }
          resources:
            requests: { cpu: 500m, memory: 1Gi }
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          lifecycle:
            preStop: # Waits while this node is needed for a quorum, and then 5 s for the service to send clients elsewhere.
              exec: { command: [ringkv, status, --wait, stoppable, "86400", --drain, "5", --timeout, "5000"] }
          startupProbe: # The node answers once it has loaded its data.
            httpGet: { path: /health/live, port: http }
            periodSeconds: 2
            failureThreshold: 300
            terminationGracePeriodSeconds: 60
          livenessProbe:
            httpGet: { path: /health/live, port: http }
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 60
          readinessProbe:
            httpGet: { path: /health/ready, port: http }
            periodSeconds: 2
            timeoutSeconds: 2
          volumeMounts:
            - { name: config, mountPath: /etc/ringkv }
            - { name: data, mountPath: /data }
            # A backup or an export that runs here would otherwise hold large values in the node's memory.
            - { name: temporary, mountPath: /tmp }
      volumes: [{ name: config, configMap: { name: ringkv } }, { name: temporary, emptyDir: {} }]
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 4Gi } }
