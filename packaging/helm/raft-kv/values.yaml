# docs/operate/kubernetes.md shows how to create the Secrets that this file names.

# NAME below: it names the pods, Services and Secrets, and cannot change. By default the release's name.
name: ""

# A tag other than `latest`, or a digest, so that a restart cannot change a node's version.
image: raft-kv:0.3.0
# Such as [{name: my-registry}].
imagePullSecrets: []

# The number of nodes, from 3 to 100. The Secret NAME-tls has ca.crt, and NAME-0.crt, NAME-0.key and so on.
replicas: 3
# Before you lower `replicas`, run `raft-kv-client node remove`, and list those pods here.
removedNodes: []

bootstrap:
  # With true, the first three pods form a new cluster if all their volumes are empty, within an hour of the
  # command. With false, every pod joins. Unless set, it is true for an installation and false for an upgrade.
  enabled: null
  # Of the keyspace `default`. Do not change them after the first start.
  shards: 4
  slots: 256

# The files in the Secret NAME-files. The nodes reload them.
files:
  # users.toml. Without it, every client certificate is an admin's.
  users: true
  # web.toml, for end users and webhooks. It requires users.
  web: false
  # endpoints.toml, for the HTTP services that plugins call.
  endpoints: false

# Ports for clients of etcd, by keyspace, such as {k8s: 2379}.
etcdPorts: {}

# Further settings of the nodes, as variables: see docs/settings.md.
env:
  # On an IPv6 network: "::".
  RAFT_KV_HOST: 0.0.0.0
  RAFT_KV_LOG_FORMAT: json
  # The plugin compiler shares the memory limit, and exceeding that kills the node too. Raise both together.
  RAFT_KV_PLUGINS_COMPILE_MEMORY_BYTES: 512MiB

# No limit on CPU: a throttled leader misses its heartbeats. A lower limit also lowers a default request.
resources:
  requests: {cpu: 2, memory: 4Gi}
  limits: {memory: 4Gi}

# Each node's volume. Kubernetes refuses a later change here; enlarge the claims themselves.
storage:
  size: 50Gi
  # Empty for the default class.
  className: ""

zones:
  # With true, a pod stays pending unless the pods spread evenly over three or more zones.
  required: false
  # Before Kubernetes 1.35: the zone that each pod is in, such as {raft-kv-0: eu-west-1a}. It does not move a pod.
  ofPods: {}

# Turn this off only for a trial: one machine's loss can then stop the cluster.
oneNodePerMachine: true
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
podLabels: {}

# The pods run as user and group 10001. With true they name none, and the platform must assign them, as OpenShift does.
assignedUser: false
# Each member replaces the chart's, which meet the Pod Security Standard `restricted`.
podSecurityContext: {}
securityContext: {}

# The Service for clients. The nodes' certificates need the name by which clients reach it.
service:
  type: ClusterIP
  annotations: {}

# With OnDelete, a pod is updated when you delete it.
updateStrategy: RollingUpdate
# A started node gets this long to catch up before an update or an eviction stops the next one.
catchUpSeconds: 30

# Backups of all keyspaces. The Secret NAME-backup has ca.crt, backup.crt and backup.key.
backup:
  # Set one of these two. A URL such as s3://my-bucket/hourly; the Secret NAME-s3 has the variables AWS_*.
  s3: ""
  # An existing volume claim. The backups go into its folder NAME.
  claim: ""
  schedule: "0 * * * *"
  keep: 24
  # Pauses the schedule, as for a restore.
  suspend: false
  # Encrypts to the public keys in recipients.txt of NAME-backup.
  encrypt: false
  # Further options of `backup create`, such as --rate=50MiB or --machine-credentials.
  extraArgs: []
  # An existing service account, whose role --machine-credentials uses.
  serviceAccountName: ""
  resources:
    requests: {cpu: 250m, memory: 128Mi}
    limits: {memory: 1Gi}

monitoring:
  # For the Prometheus Operator. The Secret NAME-monitor has ca.crt, monitor.crt and monitor.key.
  podMonitor: false
  # A PrometheusRule, and a ConfigMap for Grafana's sidecar. Each covers all clusters, so enable it in one release.
  alerts: false
  dashboard: false
  # The labels by which your Prometheus selects these objects, such as {release: prometheus}.
  labels: {}
