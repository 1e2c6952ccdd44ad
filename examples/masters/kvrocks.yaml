# Kvrocks, with --dir /data/kvrocks. Put this line into its configuration file:
#
# repl-namespace-enabled yes
#     Otherwise it stores namespaces in its configuration file, which is not replicated.
#
# With these settings Kvrocks keeps its speed, and a lost machine costs about 20 ms of writes.
# To lose none, use `durability: OnReply` and a `proxy`.
# Don't use OnSync, which makes pipelines very slow (docs/guides/choose-a-durability.md).
cluster: kvrocks
dataDirectory: /data
bucket:
  url: s3://my-bucket/kvrocks
durability: Async
barrier:
  waitFor: Standby
peer:
  address: 10.0.0.5:8399 # this member's own address
health:
  tcp: 127.0.0.1:6666
