# This file configures one of three members: vard-http --config-file vard-http.example.yaml
#
# The keys are the names of the flags, which vard-http --help describes. Lists are comma-separated.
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

# The host of a listen URL is an IP address or localhost. 0.0.0.0 means all addresses.
listen-peer-urls: http://10.0.0.1:2380
listen-client-urls: http://10.0.0.1:2379,http://127.0.0.1:2379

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
# allows) and the concurrent watches (0 is no limit).
# quota-backend-bytes: 0
# max-request-bytes: 1572864
# max-connections: 0
# max-watchers: 0

# These settings of the v3 API control the operations per transaction, gRPC keepalive pings, the
# JSON gateway under /v3/, and the interval of progress notifications for idle watches.
# max-txn-ops: 128
# grpc-keepalive-min-time: 5s
# grpc-keepalive-interval: 2h
# grpc-keepalive-timeout: 20s
# enable-grpc-gateway: true
# experimental-watch-progress-notify-interval: 10m

# The leader can compare the members' v3 data after starts, after compactions, and at an interval.
# experimental-initial-corrupt-check: true
# experimental-compact-hash-check-enabled: true
# experimental-corrupt-check-time: 0s

# Clients see this etcd version. With 3.5.13, Kubernetes serves reads from its caches.
# claim-version: 3.4.23

# This much v3 history is retained, such as 1h with "periodic" or 1000 with "revision". 0 is all.
# auto-compaction-mode: periodic
# auto-compaction-retention: 0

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

# Reject membership changes that would lose the quorum.
strict-reconfig-check: true

# With pre-vote, a partitioned member does not force an election when it reconnects.
pre-vote: true

# If false, everything under /v2 returns 404.
# enable-v2: true

# Serve the v2 API from the v3 keys under /legacy. Use the same value on all members.
# v2-data: v3:/legacy

# Key history records each change with its author, time and old value. These limit its size and age;
# 0 disables it.
# history-bytes: 67108864
# history-retention: 720h

# No history is recorded for keys with one of these prefixes.
# history-exclude: /registry/secrets/

# Serve the web UI at /ui. If false, /ui returns 404.
# enable-ui: true

# Security

# v3 users get simple tokens or JWTs when they log in. All members need the same JWT signing key.
# auth-token: jwt,sign-method=ES256,priv-key=/etc/vard-http/jwt-key.pem,ttl=5m

# A simple token expires after this many seconds without use.
# auth-token-ttl: 300

# For client TLS, use https in listen-client-urls and advertise-client-urls, and set these files.
# client-cert-auth requires clients to present a certificate signed by trusted-ca-file.
# client-transport-security:
#   cert-file: /etc/vard-http/server.pem
#   key-file: /etc/vard-http/server-key.pem
#   client-cert-auth: false
#   trusted-ca-file: /etc/vard-http/ca.pem
#   auto-tls: false
# client-crl-file: /etc/vard-http/crl.pem
# client-cert-allowed-hostname: client.example.com

# For peer TLS, use https in listen-peer-urls and initial-advertise-peer-urls.
# peer-transport-security:
#   cert-file: /etc/vard-http/peer.pem
#   key-file: /etc/vard-http/peer-key.pem
#   client-cert-auth: false
#   trusted-ca-file: /etc/vard-http/peer-ca.pem
#   auto-tls: false
# peer-crl-file: /etc/vard-http/peer-crl.pem
# peer-cert-allowed-cn: member
# peer-cert-allowed-hostname: member.example.com
# experimental-peer-skip-client-san-verification: false

# Cipher suites use Go's names. If the list is empty, the TLS library chooses.
# cipher-suites: TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256

# Browsers let these origins read responses. "*" allows all; "http://ui.example.com:80" allows one.
cors: "*"

# Plain HTTP requests must have one of these Host headers. List them to prevent DNS rebinding.
host-whitelist: "*"

# Logging and monitoring

# zap writes JSON lines, capnslog plain ones.
logger: zap
log-level: info
log-outputs: [stderr]
# debug: false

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
