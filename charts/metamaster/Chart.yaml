apiVersion: v2
name: metamaster
description:
  The operator that keeps RocksDB-backed metadata masters highly available on an object-store
  bucket.
type: application
version: 0.5.0
appVersion: 0.5.0
# ValidatingAdmissionPolicy is stable since 1.30.
kubeVersion: ">=1.30.0-0"
keywords: [rocksdb, metadata, replication, failover, object-store]
