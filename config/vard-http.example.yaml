# One member of a three-node cluster: vard-http --config-file vard-http.example.yaml
#
# Keys are the names of the flags (vard-http --help says more of each); lists are comma-separated.
# With a configuration file, all other flags and all ETCD_* and VARD_* variables are ignored.
# The other two members have the same file with their own name and addresses.
#
# Every setting that has an effect is here. Those that are commented out show their defaults, or an
# example where that is nothing.

# Member

# Unique in the cluster; the key of this member in initial-cluster.
name: node1

# One SQLite file with the log and the snapshots. On a local disk, never on a network file system.
data-dir: /var/lib/vard-http/node1

# Where to listen. Hosts are IP addresses or localhost; 0.0.0.0 is every address.
listen-peer-urls: http://10.0.0.1:2380
listen-client-urls: http://10.0.0.1:2379,http://127.0.0.1:2379

# For clients that speak vard's own protocol, which knows no passwords; nobody is served by default.
# listen-vard-urls: tcp://127.0.0.1:8000

# Milliseconds. The heartbeat is about the round trip between members; the election timeout is at
# least five times that, and the same on all members.
heartbeat-interval: 100
election-timeout: 1000
# initial-election-tick-advance: true

# Committed transactions between two snapshots.
snapshot-count: 100000

# Limits. Bytes of stored data of each API, 0 is 2 GiB for v3 and none for v2, negative is none;
# bytes of one request; connections of clients, 0 is what the limit of open files allows; watches
# that may wait, 0 is any number.
# quota-backend-bytes: 0
# max-request-bytes: 1572864
# max-connections: 0
# max-watchers: 0

# The v3 API: operations in a transaction; how often clients may ping, when silent ones are pinged, and
# how long they may take to answer; JSON below /v3/; how often idle watches are told how far they are.
# max-txn-ops: 128
# grpc-keepalive-min-time: 5s
# grpc-keepalive-interval: 2h
# grpc-keepalive-timeout: 20s
# enable-grpc-gateway: true
# experimental-watch-progress-notify-interval: 10m

# When the leader compares the members' v3 data: after starts, after compactions, and at an interval.
# experimental-initial-corrupt-check: true
# experimental-compact-hash-check-enabled: true
# experimental-corrupt-check-time: 0s

# The version of etcd that clients are told. With 3.5.13 Kubernetes reads from its caches, as it should.
# claim-version: 3.4.23

# How much of its history is kept: 1h with "periodic", 1000 with "revision"; 0 is all.
# auto-compaction-mode: periodic
# auto-compaction-retention: 0

# Clustering

# What the others are told; they must be able to connect to these.
initial-advertise-peer-urls: http://10.0.0.1:2380
advertise-client-urls: http://10.0.0.1:2379

# Read only when data-dir is empty. All members have the same three lines, but for a member that
# joins a running cluster: add it with POST /v2/members first, then start it with state "existing".
initial-cluster: node1=http://10.0.0.1:2380,node2=http://10.0.0.2:2380,node3=http://10.0.0.3:2380
initial-cluster-state: new
initial-cluster-token: example-cluster-1

# In place of initial-cluster: a discovery service, or SRV records of a domain.
# discovery: http://10.0.0.9:2379/v2/keys/discovery/my-cluster
# discovery-fallback: proxy
# discovery-proxy: http://10.0.0.8:3128
# discovery-srv: example.com
# discovery-srv-name: my-cluster

# Refuse membership changes that would cost the quorum.
strict-reconfig-check: true

# A member that was cut off asks before it forces an election.
pre-vote: true

# Off: everything below /v2 is 404.
# enable-v2: true

# Serve the v2 API from the keys that v3 has below /legacy. Alike on all members.
# v2-data: v3:/legacy

# Who changed which key and when, and what it was before: so many bytes, for so long. 0: nothing.
# history-bytes: 67108864
# history-retention: 720h

# Of the keys that begin with one of these prefixes no history is kept.
# history-exclude: /registry/secrets/

# The page that shows the cluster, at /ui. Off: /ui is 404.
# enable-ui: true

# Security

# What users of the v3 API get when they log in: simple tokens, or JWTs, signed with a key that all members have.
# auth-token: jwt,sign-method=ES256,priv-key=/etc/vard-http/jwt-key.pem,ttl=5m

# Seconds that a simple token is good for after it was used last.
# auth-token-ttl: 300

# TLS between clients and members: https in listen-client-urls and advertise-client-urls, and these
# files. client-cert-auth asks clients for a certificate of trusted-ca-file.
# client-transport-security:
#   cert-file: /etc/vard-http/server.pem
#   key-file: /etc/vard-http/server-key.pem
#   client-cert-auth: false
#   trusted-ca-file: /etc/vard-http/ca.pem
#   auto-tls: false
# client-crl-file: /etc/vard-http/crl.pem
# client-cert-allowed-hostname: client.example.com

# The same among members: https in listen-peer-urls and initial-advertise-peer-urls.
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

# Go's names of cipher suites; empty is the library's choice.
# cipher-suites: TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256

# Browsers: which origins may read answers. "*" is all; "http://ui.example.com:80" is one.
cors: "*"

# Which Host headers plain-HTTP requests may have; name them against DNS rebinding.
host-whitelist: "*"

# Logging and monitoring

# zap writes JSON lines, capnslog plain ones.
logger: zap
log-level: info
log-outputs: [stderr]
# debug: false

# /metrics and /health on an address of their own, apart from the clients'.
listen-metrics-urls: http://127.0.0.1:2381

# Proxy: no member, but forwards to those that are. Times are milliseconds.
# proxy: "off"
# proxy-failure-wait: 5000
# proxy-refresh-interval: 30000
# proxy-dial-timeout: 1000
# proxy-write-timeout: 5000
# proxy-read-timeout: 0

# In need: one member of a cluster that lost its quorum for good begins a new one with its data. For
# one start only.
# force-new-cluster: false
