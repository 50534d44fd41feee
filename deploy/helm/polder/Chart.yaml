apiVersion: v2
name: polder
description: A replicated, durable store for Redis and etcd clients
type: application
version: 0.3.0
appVersion: "0.3.0"
# The pods pause with a preStop `sleep` action, because the image has no shell.
kubeVersion: ">=1.30.0-0"
keywords: [redis, etcd, raft, database]
annotations:
  licenses: Apache-2.0
