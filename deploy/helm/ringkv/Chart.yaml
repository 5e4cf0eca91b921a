apiVersion: v2
name: ringkv
description: A Redis-protocol server made of equal nodes, behind one Service that never fails over
type: application
version: 0.7.0
appVersion: "0.7.0"
kubeVersion: ">=1.27.0-0"
keywords: [redis, valkey, key-value]
