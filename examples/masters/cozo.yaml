# A server with Cozo's RocksDB engine in /data/cozo that listens on 127.0.0.1:19070.
cluster: cozo
dataDirectory: /data
bucket:
  url: s3://my-bucket/cozo
proxy:
  - listen: "*:9070"
    master: 127.0.0.1:19070
health:
  tcp: 127.0.0.1:19070
