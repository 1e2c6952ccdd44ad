# Kvrocks, with --dir /data/kvrocks --bind 127.0.0.1 --port 16666. Put this line into its configuration file:
#
# repl-namespace-enabled yes
#     Otherwise it stores namespaces in its configuration file, which is not replicated.
#
# With these settings no acknowledged write is lost with a machine. To keep Kvrocks' full speed
# instead, and lose about 20 ms of writes, replace `proxy` by `durability: Async`.
# Don't use OnSync, which makes pipelines very slow (docs/guides/durability.md).
cluster: kvrocks
dataDirectory: /data
bucket:
  url: s3://my-bucket/kvrocks
proxy:
  - listen: "*:6666"
    master: 127.0.0.1:16666
peer:
  address: 10.0.0.5:8399 # this member's own address
