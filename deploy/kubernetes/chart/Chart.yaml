apiVersion: v2
name: quartet
description: A strongly consistent key-value cluster that serves the etcd v3 API
version: 0.10.0
appVersion: 0.10.0
kubeVersion: ">=1.30.0-0"
keywords: [etcd, key-value, raft]
