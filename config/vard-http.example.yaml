# This file configures one of three members: vard-http --config-file vard-http.example.yaml
#
# The keys are the names of the flags, which docs/reference/configuration.md describes. A list is a YAML list
# or comma-separated.
# With a configuration file, all other flags and all ETCD_* and VARD_* variables are ignored. The
# other two members use the same file with their own names and addresses.
#
# Every setting that has an effect is listed. Commented-out settings show their defaults, or an
# example if the default is empty.

# Member

# The name must be unique in the cluster, and must match this member's entry in initial-cluster.
name: node1

# One SQLite file holds the log and the snapshots. Use a local disk, never a network file system.
data-dir: /var/lib/vard-http/node1

# Set this only for a start on the data of an etcd that kept its log elsewhere.
# wal-dir: /var/lib/etcd-wal

# The host of a listen URL is an IP address or localhost. 0.0.0.0 means all addresses.
listen-peer-urls: http://10.0.0.1:2380
listen-client-urls: http://10.0.0.1:2379,http://127.0.0.1:2379

# With listen-client-http-urls, HTTP is served there, and listen-client-urls serves only gRPC.
# listen-client-http-urls: http://10.0.0.1:2382

# These additional listeners serve only gRPC.
# listen-grpc-urls: http://10.0.0.1:2383

# These set SO_REUSEPORT and SO_REUSEADDR on the listeners.
# socket-options:
#   reuse-port: false
#   reuse-address: false

# This listener serves vard's own protocol, which has no authentication. It is off by default.
# listen-vard-urls: tcp://127.0.0.1:8000

# Both are in milliseconds. Set the heartbeat to about the round-trip time between members. The
# election timeout must be at least five times that, and the same on all members.
heartbeat-interval: 100
election-timeout: 1000
# initial-election-tick-advance: true

# A snapshot is taken after this many committed transactions.
snapshot-count: 100000

# These limit the stored bytes of each API (0 is 2 GiB for v3 and no limit for v2; negative is no
# limit), the bytes in one request, the client connections (0 is as many as the open file limit
# allows) and the concurrent v2 watches (0 is no limit).
# quota-backend-bytes: 0
# max-request-bytes: 1572864
# max-connections: 0
# max-watchers: 0

# Memory for v3 watches, and for open requests and unread responses. 0 means no limit.
# max-watch-bytes: 268435456
# max-client-buffer-bytes: 268435456

# etcd does not have these limits. Raise them for very large or slow reads, for backups over a slow
# link, or for very many logins of one user.
# max-read-memory-bytes: 268435456
# compacted-read-timeout: 2m
# download-timeout: 10m
# max-tokens-per-user: 16384

# One HTTP/2 connection can have this many streams. The default and 0 mean 10000.
# max-concurrent-streams: 4294967295

# Near the quota, compact old revisions and stop only the prefix that fills the store. The other
# mode, alarm, stops all writes as etcd does. The memory limit is by default that of the cgroup.
# quota-mode: recover
# memory-limit-bytes: 0

# Clear the NOSPACE alarm automatically once there is enough space again.
# auto-disarm-nospace: false

# Rejoin the cluster under a new ID after a loss of data. Set it on all members.
# auto-rejoin: false

# The Helm chart uses these to add members, to restore at the first start, and to enable auth.
# auto-resize: false
# initial-restore: ''
# initial-root-password-file: ''

# A new cluster follows this one until it is promoted, and then also serves the last URLs.
# standby-of: https://10.0.1.1:2379
# standby-cacert: /etc/vard-http/source-ca.pem
# standby-cert: /etc/vard-http/standby.pem
# standby-key: /etc/vard-http/standby-key.pem
# standby-user: root
# standby-password: secret
# standby-source-quota-bytes: 0
# standby-throttle: true
# takeover-client-urls: http://127.0.0.1:4001

# The member writes a backup to this directory at this interval, and keeps this many.
# backup-dir: /var/lib/vard-http/backups
# backup-interval: 1h
# backup-keep: 24

# backup-dir may also be s3://BUCKET/PREFIX/. These encrypt the backups to public keys of age, and add
# all changes between them.
# backup-recipient: []
# backup-continuous: false

# These settings of the v3 API control the operations per transaction, gRPC keepalive pings, the
# JSON gateway under /v3/, and the interval of progress notifications for idle watches.
# max-txn-ops: 128
# grpc-keepalive-min-time: 5s
# grpc-keepalive-interval: 2h
# grpc-keepalive-timeout: 20s
# enable-grpc-gateway: true
# watch-progress-notify-interval: 10m

# The leader can compare the members' v3 data after starts, after compactions, and at an interval.
# experimental-initial-corrupt-check: true
# experimental-compact-hash-check-enabled: true
# compact-hash-check-time: 1m
# corrupt-check-time: 0s

# With checkpoints, a lease keeps its remaining time over elections, and if they persist, restarts.
# experimental-enable-lease-checkpoint: false
# experimental-enable-lease-checkpoint-persist: false

# etcd's feature gates are another way to write the experimental settings above.
# feature-gates: LeaseCheckpoint=true,LeaseCheckpointPersist=true

# Clients see this etcd version. Use 3.5.24 or later for Kubernetes.
# claim-version: 3.4.23

# Old v3 revisions to retain, such as 1h with "periodic" or 1000 with "revision". 0 is all.
# auto-compaction-mode: periodic
auto-compaction-retention: 1h  # Omit this under Kubernetes, which compacts by itself.

# Clustering

# Other members and clients must be able to connect to these advertised URLs.
initial-advertise-peer-urls: http://10.0.0.1:2380
advertise-client-urls: http://10.0.0.1:2379

# These are read only if data-dir is empty, and are the same on all initial members. To join a
# running cluster, add the member with POST /v2/members first, then start it with state "existing".
initial-cluster: node1=http://10.0.0.1:2380,node2=http://10.0.0.2:2380,node3=http://10.0.0.3:2380
initial-cluster-state: new
initial-cluster-token: example-cluster-1

# A discovery service or a domain's SRV records can replace initial-cluster.
# discovery: http://10.0.0.9:2379/v2/keys/discovery/my-cluster
# discovery-fallback: proxy
# discovery-proxy: http://10.0.0.8:3128
# discovery-srv: example.com
# discovery-srv-name: my-cluster

# Any v3 server can be the discovery service, too. Its key /_etcd/registry/TOKEN/_config/size must
# hold the size of the cluster.
# discovery-config:
#   token: my-cluster
#   client:
#     endpoints: https://10.0.0.9:2379
#     dial-timeout: 2s
#     request-timeout: 5s
#     keepalive-time: 2s
#     keepalive-timeout: 6s
#     secure:
#       cert: /etc/vard-http/discovery.pem
#       key: /etc/vard-http/discovery-key.pem
#       cacert: /etc/vard-http/discovery-ca.pem
#       insecure-transport: true
#       insecure-skip-tls-verify: false
#     auth:
#       username: discovery
#       password: change-me

# The cluster can have this many learners at a time.
# max-learners: 1

# Reject membership changes that would lose the quorum.
strict-reconfig-check: true

# With pre-vote, a partitioned member does not force an election when it reconnects.
pre-vote: true

# The leader transfers its leadership to a healthy member with a higher priority. A member with 0
# leads only until another can.
# leader-priority: 1

# A leader whose disk stays far slower than another member's transfers its leadership.
# slow-leader-transfer: true

# If false, everything under /v2 returns 404.
# enable-v2: true

# Serve the v2 API from the v3 keys under /legacy. Use the same value on all members.
# v2-data: v3:/legacy

# Key history records each change with its author, time and old value. These limit its size and age;
# 0 disables it.
# history-bytes: 67108864
# history-deleted-bytes: -1
# history-retention: 720h

# No history is recorded for keys with one of these prefixes. Unless the list is empty, Kubernetes'
# Secrets, Events and Leases are excluded too.
# history-exclude: /registry/secrets/

# Queue the requests of a client that floods the member, and keep a part of each shared limit for others.
# enable-fairness: true

# Serve the web UI at /ui. If false, /ui returns 404.
# enable-ui: true

# With "builtin", HTTP requests skip the aiohttp application, and take less processor time.
# http-server: aiohttp

# Security

# v3 users get simple tokens or JWTs when they log in. All members need the same JWT signing key.
# auth-token: jwt,sign-method=ES256,priv-key=/etc/vard-http/jwt-key.pem,ttl=5m

# A simple token expires after this many seconds without use.
# auth-token-ttl: 300

# New passwords are hashed with this bcrypt cost, from 4 to 31.
# bcrypt-cost: 10

# While only one API has authentication, the other admits only its root, unless it is named here.
# unauthenticated-api: none

# For client TLS, use https in listen-client-urls and advertise-client-urls, and set these files.
# client-cert-auth requires clients to present a certificate signed by trusted-ca-file.
# Of allowed-cn and allowed-hostname, set at most one.
# client-transport-security:
#   cert-file: /etc/vard-http/server.pem
#   key-file: /etc/vard-http/server-key.pem
#   client-cert-file: /etc/vard-http/client.pem
#   client-key-file: /etc/vard-http/client-key.pem
#   client-cert-auth: false
#   trusted-ca-file: /etc/vard-http/ca.pem
#   auto-tls: false
#   allowed-cn: [kube-apiserver]
#   allowed-hostname: [client.example.com]
# client-crl-file: /etc/vard-http/crl.pem

# For peer TLS, use https in listen-peer-urls and initial-advertise-peer-urls.
# peer-transport-security:
#   cert-file: /etc/vard-http/peer.pem
#   key-file: /etc/vard-http/peer-key.pem
#   client-cert-file: /etc/vard-http/peer-client.pem
#   client-key-file: /etc/vard-http/peer-client-key.pem
#   client-cert-auth: false
#   trusted-ca-file: /etc/vard-http/peer-ca.pem
#   auto-tls: false
#   allowed-cn: [member]
#   allowed-hostname: [member.example.com]
#   skip-client-san-verification: false
# peer-crl-file: /etc/vard-http/peer-crl.pem

# The certificates that auto-tls generates are valid for this many years.
# self-signed-cert-validity: 1

# Clients and peers must use a TLS version in this range.
# tls-min-version: TLS1.2
# tls-max-version: TLS1.3

# Cipher suites use Go's names. If the list is empty, the TLS library chooses.
# cipher-suites: TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256

# The pages of these sites may use the API. By default, no other site may.
# cors: https://app.example.com

# Without TLS, a listener on loopback answers to localhost, addresses, this member's names, and these.
# host-whitelist: etcd.example.com

# Logging and monitoring

# zap writes JSON lines, capnslog plain ones.
logger: zap
log-level: info
log-outputs: [stderr]
# log-format: json
# debug: false

# If log-outputs has one file, it can be rotated by size (MiB), and old files removed by count.
# enable-log-rotation: false
# log-rotation-config-json: '{"maxsize":100,"maxbackups":5}'

# A request counts as slow if applying it, or all of it, takes longer than this.
# warning-apply-duration: 100ms
# warning-unary-request-duration: 300ms

# "extensive" adds a histogram of gRPC handling times to /metrics.
# metrics: basic

# Serve /metrics and /health on a separate address too.
listen-metrics-urls: http://127.0.0.1:2381

# A proxy is not a member; it forwards requests to the members. Times are in milliseconds.
# proxy: "off"
# proxy-failure-wait: 5000
# proxy-refresh-interval: 30000
# proxy-dial-timeout: 1000
# proxy-write-timeout: 5000
# proxy-read-timeout: 0

# For disaster recovery after a permanent loss of quorum, this starts a new one-member cluster from
# this member's data. Set it for one start only.
# force-new-cluster: false
