apiVersion: v2
name: vard-http
description: An etcd-compatible key-value store whose members manage their own membership
type: application
version: 0.15.0
appVersion: 0.15.0
kubeVersion: ">=1.25.0-0"
keywords: [etcd, key-value, raft]
