# docs/kubernetes.md in the repository of ringkv explains the chart.

# The number of nodes, at least 3. A change lets nodes join or leave. 0 stops all nodes and keeps their data.
replicaCount: 3

image:
  # There is no public image. Build the Dockerfile and push it to your registry.
  repository: ringkv
  # The chart's appVersion by default.
  tag: ""
  # Such as sha256:..., to pin the image.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The name of the Service and the StatefulSet. By default that of the release, with "-ringkv" unless it contains that word.
# An alias of the chart, or nameOverride, takes the place of that word. Another name is another cluster, with other volumes.
fullnameOverride: ""
nameOverride: ""
clusterDomain: cluster.local
# Write "::" if the pods have only IPv6 addresses.
bindAddress: 0.0.0.0

# Settings of each node, with their keys in cluster.toml. A change restarts the nodes one by one.
# The quorums are N = 3, W = 2 and R = 2, and only `ringkv set` changes them.
settings:
  # The Service is a balancer. For clients in cluster mode, write "cluster".
  client_view: single
  # Moves unused values to the volume when the memory is full. `persistence.size` has to be three times as large.
  # cold_bytes_max: 10gb

auth:
  # A Secret with the password of clients and the secret of nodes. By default the chart generates one.
  existingSecret: ""
  passwordKey: password
  secretKey: secret

tls:
  # Encrypts clients and nodes, and leaves no plain port. Choose this when you install.
  enabled: false
  # A Secret with tls.crt, tls.key and ca.crt. By default the chart generates one, which is valid for ten years.
  existingSecret: ""
  # Whether clients need a certificate.
  authClients: false

# A request above its limit is lowered to it.
resources:
  requests: { cpu: 500m, memory: 1Gi }
  limits: { memory: 1Gi }
# maxmemory as a share of the limit of memory, unless `settings` has a value for it.
maxmemoryPercent: 70

# Kubernetes does not let an upgrade change these.
persistence:
  size: 4Gi
  # The default class if empty.
  storageClass: ""

backup:
  # A CronJob writes backups, checks them, and keeps the newest.
  enabled: false
  schedule: "0 3 * * *"
  keep: 7
  # Above 0, a continuous backup takes the place of the CronJob. It stores the changes so often, and `keep` counts days.
  everySeconds: 0
  # A place that rclone reaches, such as ":s3:BUCKET/PATH". Without it, the backups go to a volume.
  remote: ""
  # A Secret whose keys are variables for rclone, such as RCLONE_S3_ACCESS_KEY_ID.
  existingSecret: ""
  rcloneImage: rclone/rclone:1.73
  # An account of your own, as for the identities of a cloud.
  serviceAccountName: ""
  # That volume. By default the chart creates the claim NAME-backups, and never deletes it.
  existingClaim: ""
  size: 16Gi
  # That of `persistence` if empty.
  storageClass: ""
  # How long writers may wait while a backup begins. Nodes that are far apart need more.
  maxPauseMs: 150
  # After this time a job counts as failed, so that the next one can begin.
  deadlineSeconds: 21600
  resources: {}

restore:
  # Fills a new cluster from the place that `backup` names, once. Until then the Services lead to no node.
  enabled: false
  # The newest good backup by default.
  name: ""
  # A time of a continuous backup, such as "2027-01-01T09:41:07Z".
  at: ""
  # Keeps the cluster a standby, which writes no backups. It takes over when this is switched off.
  follow: false
  # Restores also a backup that does not seem to fit, as into a cache that may evict the rest.
  anyway: false

zones:
  # Pods are spread over machines where that is possible. With `enabled` they have to be spread over the zones, and so
  # are the copies of each key. That takes a ClusterRole, which may read the Kubernetes nodes.
  enabled: false
  label: topology.kubernetes.io/zone

service:
  type: ClusterIP
  port: 6379
  annotations: {}

sentinel:
  enabled: true
  masterName: mymaster
  # Whether the Sentinel port needs the password, too.
  auth: false

serviceMonitor:
  # Needs the Prometheus Operator.
  enabled: false
  interval: 15s
  labels: {}
  # A Secret with the `username` and `password` of a user with +info. By default Prometheus logs in as `default`.
  existingSecret: ""

podDisruptionBudget:
  enabled: true
  # At most N - W.
  maxUnavailable: 1

# How long a node has to be ready before a rollout replaces the next one.
minReadySeconds: 10
# How long a node may take to load its data.
startupSeconds: 600
# How long a node goes on serving once it could stop, so that the Service sends clients elsewhere.
drainSeconds: 5
# How long a deleted pod waits at most while its keys move, or while a quorum needs it.
stopWaitSeconds: 86400

podSecurityContext:
  runAsNonRoot: true
  # The group of the image. On OpenShift it is left out.
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }

podLabels: {}
podAnnotations: {}
priorityClassName: ""
nodeSelector: {}
tolerations: []
affinity: {}
# Replaces the chart's own constraints.
topologySpreadConstraints: []
