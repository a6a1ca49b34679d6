apiVersion: v2
name: quartet
description: A strongly consistent key-value cluster that serves the etcd v3 API
version: 0.11.0-dev
appVersion: 0.11.0-dev
kubeVersion: ">=1.30.0-0"
keywords: [etcd, key-value, raft]
