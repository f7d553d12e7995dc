apiVersion: v2
name: ringkv
description: The operator for ringkv, a sharded, Raft-replicated key-value store for Redis clients
type: application
version: 0.6.0
appVersion: 0.6.0
# Lower than the oldest supported version, so that existing installations can still be upgraded.
kubeVersion: ">=1.30.0-0"
keywords: [key-value, database, operator, redis]
