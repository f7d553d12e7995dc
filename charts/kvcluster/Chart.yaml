apiVersion: v2
name: kvcluster
description: A ringkv cluster, as a KvCluster resource managed by the ringkv operator
type: application
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.30.0-0"
keywords: [key-value, database, redis]
