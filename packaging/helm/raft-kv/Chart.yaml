apiVersion: v2
name: raft-kv
description: A RaftKV cluster with TLS, users, zones, backups and monitoring
type: application
version: 0.3.0
appVersion: 0.3.0
kubeVersion: ">=1.30.0-0"
