# docs/guides/helm.md has the procedures. A value that Bitnami's etcd chart has too has the same name here.

# 1, 3 or 5. Change it with `helm upgrade`, never with `kubectl scale`.
replicaCount: 3

image:
  registry: ""  # Required, here or in global.imageRegistry: build the image and push it there.
  repository: vard-http
  tag: ""  # The default is the chart's appVersion.
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# imageRegistry, imagePullSecrets and defaultStorageClass are read.
global: {}

# These three are part of the members' URLs, and cannot change after the installation.
nameOverride: ""
fullnameOverride: ""
clusterDomain: cluster.local

auth:
  rbac:
    # Creates the user root and enables auth. Setting it to false later does not disable auth.
    create: true
    rootPassword: ""  # Without this and existingSecret, one is generated.
    existingSecret: ""
    existingSecretPasswordKey: etcd-root-password
  # Each side's certificate comes from existingSecret, or from cert-manager if issuerRef is set.
  # Otherwise the chart generates a CA and a certificate for ten years.
  client:
    secureTransport: false
    enableAuthentication: false  # Clients need a certificate of the CA.
    issuerRef: {}  # For example {name: company-ca, kind: ClusterIssuer}.
    extraDnsNames: []  # A generated certificate gets only those of the installation.
    existingSecret: ""
    certFilename: cert.pem  # These are the keys of existingSecret.
    certKeyFilename: key.pem
    caFilename: ca.crt
  # With TLS, peers always verify each other. They share a certificate for server and client use,
  # with the name *.FULLNAME-headless.NAMESPACE.svc.CLUSTERDOMAIN.
  peer:
    secureTransport: true  # It cannot change after the installation.
    issuerRef: {}
    existingSecret: ""
    certFilename: cert.pem
    certKeyFilename: key.pem
    caFilename: ca.crt

# Either of the first two turns backups on. Put S3's variables into extraEnvVarsSecret.
backup:
  url: ""  # s3://BUCKET/PREFIX/
  existingClaim: ""  # A volume that all pods can mount.
  continuous: true
  interval: 1h
  keep: 24
  recipients: []  # Public keys of age, to encrypt with.

# Restores a backup whenever all volumes are empty, and does nothing otherwise.
startFromSnapshot:
  enabled: false
  url: ""  # s3://BUCKET/PREFIX/, or one file there
  existingClaim: ""
  snapshotFilename: ""  # A backup or etcd's snapshot in that volume. The default is its newest backup.
  bumpRevision: 1000000000  # Makes clients reload their caches. 0 keeps the revision.
  extraArgs: []  # For `vard-http restore`, such as --to-time=2026-01-31T12:00:00Z.

# The client URLs of a cluster to follow. auth.rbac has the password of that cluster's root.
standbyOf: []
standbyTls:
  existingSecret: ""
  caFilename: ca.crt
  certFilename: ""  # Only if that cluster asks for a certificate.
  certKeyFilename: ""

autoCompactionMode: ""
autoCompactionRetention: 1h  # "" or 0 turns it off.
initialClusterToken: ""
logLevel: ""
quotaMode: ""  # recover, which is the default, or alarm
extraArgs: []  # Any flags, such as --quota-backend-bytes=8589934592.
extraEnvVars: []
extraEnvVarsCM: ""
extraEnvVarsSecret: ""
extraVolumes: []
extraVolumeMounts: []

# Volumes are kept after an uninstall and after a member's removal.
persistence:
  enabled: true
  storageClass: ""  # It must be block storage. "-" means no class.
  accessModes: [ReadWriteOnce]
  size: 8Gi
  annotations: {}
  selector: {}

service:
  type: ClusterIP
  ports:
    client: 2379
  annotations: {}

# There is no CPU limit, because throttling delays heartbeats.
resources:
  requests:
    cpu: 250m
    memory: 256Mi
  limits:
    memory: 2Gi

# These meet the Pod Security level "restricted".
podSecurityContext:
  enabled: true
  runAsNonRoot: true
  runAsUser: 2379
  runAsGroup: 2379
  fsGroup: 2379
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
containerSecurityContext:
  enabled: true
  allowPrivilegeEscalation: false
  capabilities:
    drop: [ALL]
  readOnlyRootFilesystem: true

podAntiAffinityPreset: soft  # With "hard", two members never share a node. `affinity` replaces it.
affinity: {}
topologySpreadConstraints: []  # The default prefers different zones.
nodeSelector: {}
tolerations: []
priorityClassName: ""
serviceAccount:
  name: ""  # An existing account, as for access to S3.
commonLabels: {}
podLabels: {}
podAnnotations: {}
minReadySeconds: 10

pdb:
  create: true  # A drain evicts one member at a time.

# Only members reach the peer port, and anyone the metrics port.
networkPolicy:
  enabled: true
  allowExternal: true  # If false, clients need the label FULLNAME-client: "true" and this namespace.
  extraIngress: []

# The members always serve metrics on port 2381. The first two need the Prometheus Operator.
metrics:
  serviceMonitor:
    enabled: false
    interval: 15s
    additionalLabels: {}
  prometheusRule:
    enabled: false
    additionalLabels: {}
  dashboard:
    enabled: false  # A ConfigMap for Grafana's sidecar.
    additionalLabels: {}

# The Job that removes members before their pods are deleted, and refuses unsafe restarts.
preUpgradeJob:
  waitSeconds: 60
  printLogs: false  # Helm prints the Job's log. Never set this under Flux, whose controller crashes on it.
  resources:  # A ResourceQuota can demand each of the four.
    requests: {cpu: 50m, memory: 128Mi}
    limits: {cpu: 500m, memory: 256Mi}
  podLabels: {}
  podAnnotations: {}

# Renders config/kubernetes/statefulset.yaml: any namespace, no hook, and a fixed membership.
plainManifest: false
