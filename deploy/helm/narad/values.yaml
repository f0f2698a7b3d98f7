# Required. No image is published: build deploy/Dockerfile and push it to your registry.
image: ""
imagePullPolicy: IfNotPresent
imagePullSecrets: []

# At least 3. Lowering it is refused until the last nodes have been decommissioned.
replicas: 3

# Required: either an existing Secret, or the two values from which the chart creates one.
auth:
  # Its keys are admin-password, cluster-secret and, during a rotation, cluster-secret-previous.
  existingSecret: ""
  # Only the first start sets the password. Later, this is what "kubectl exec" and "helm test" use.
  adminPassword: ""
  clusterSecret: "" # at least 16 bytes
  clusterSecretPrevious: "" # the old secret, during a rotation

https:
  # A Secret with tls.crt and tls.key. With it, port 7942 serves HTTPS only. A renewed Secret needs
  # no restart. The certificate must name the Service, and the pods if Prometheus scrapes them.
  secret: ""
  # These two are for the CLI inside the pods. The certificate must have this name too.
  cliHost: localhost
  # The Secret's key that holds the authority. Empty means a public authority.
  caKey: ca.crt

# A Secret with tls.crt, tls.key and ca.crt, for mutual TLS between nodes. Without it the nodes still
# use TLS, and authenticate each other with the cluster secret. A renewed Secret needs no restart.
clusterTLSSecret: ""
# Also accepts nodes without a certificate. To add clusterTLSSecret to a running cluster, set this
# in the same upgrade, and set it back once every pod has been replaced.
clusterTLSOptional: false

sqs:
  # Serves the SQS API on port 9324 of the Service. Access keys need a cluster secret of at least 32
  # characters.
  enabled: false
  # The scheme and host of queue URLs. Set it behind a proxy that ends TLS.
  publicURL: ""
  # The number of copies of each message in a new queue: 1 or 3. Existing queues keep theirs.
  queueReplicas: 3
  # Declares that the storage class encrypts its volumes. Only then do queues accept
  # SqsManagedSseEnabled and KmsMasterKeyId.
  encryptedVolumes: false

# The configuration file; docs/reference/config.md lists every key. The chart sets the node ID, the
# addresses, the peers and the data directory itself.
config:
  http:
    metrics_users: [prometheus]
  topic:
    default_retention_age_ms: 43200000 # 12 hours

# The text of a topic file, which every node applies when it starts: --set-file topics=topics.yaml.
# Changing it restarts the nodes. With config it must stay below 256 KiB.
topics: ""

# More environment variables, such as OTEL_EXPORTER_OTLP_ENDPOINT: a list of {name, value}.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# A volume holds the only copy of its unreplicated messages, so choose storage that survives its
# machine.
# Kubernetes does not let an upgrade change these values.
storage:
  size: 50Gi
  className: "" # the cluster's default

backup:
  # A PersistentVolumeClaim of your own. With it, a CronJob runs "narad backup" onto its volume.
  claim: ""
  schedule: "30 2 * * *" # in the time zone of Kubernetes' controller manager
  keep: 14 # older backups are removed once a new one has succeeded
  restore: "" # for templates/restore.yaml only; never set it in a release

# A node sizes its buffers and caches from the memory limit.
resources:
  requests: {cpu: "1", memory: 1Gi}
  limits: {memory: 1Gi}

# Must exceed http.shutdown_grace by more than the 5 seconds of the preStop hook.
terminationGracePeriodSeconds: 30

# How much longer a pod that is told to stop goes on while replicated partitions would lose their
# majority without it. Allow for refilling a whole volume.
stopWaitSeconds: 1800

service:
  type: ClusterIP # without https.secret, expose it only behind TLS
  annotations: {}

# Closes the cluster port to everything but the nodes.
networkPolicy: true

clusterDomain: cluster.local
podAnnotations: {}
podLabels: {}
priorityClassName: ""
serviceAccountName: "" # Narad itself does not use the Kubernetes API
# The image runs as any user. On OpenShift, set the three IDs to null, so that it chooses them.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
nodeSelector: {}
tolerations: []
# Replaces the default, which prefers a different machine for each node.
affinity: {}
# The chart adds the labelSelector. DoNotSchedule makes the spread a requirement.
topologySpreadConstraints:
  - {topologyKey: topology.kubernetes.io/zone, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway}

# For templates/offline.yaml only. Never set it in a release.
offline:
  node: 0
  args: []
  withoutLogin: false # serves without a login, and only to commands inside the pod
