# A server with SurrealDB's RocksDB engine in /data/surreal that listens on 127.0.0.1:18000.
cluster: surrealdb
dataDirectory: /data
bucket:
  url: s3://my-bucket/surrealdb
proxy:
  - listen: "*:8000"
    master: 127.0.0.1:18000
health:
  tcp: 127.0.0.1:18000
