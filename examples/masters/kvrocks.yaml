# Kvrocks, with --dir /data/kvrocks. Put these lines into its configuration file:
#
# rocksdb.write_options.sync yes
#     By default Kvrocks doesn't sync. Without this line it needs `durability: OnReply`.
# repl-namespace-enabled yes
#     Otherwise it stores namespaces in its configuration file, which is not replicated.
cluster: kvrocks
dataDirectory: /data
bucket:
  url: s3://my-bucket/kvrocks
durability: OnSync
health:
  tcp: 127.0.0.1:6666
