# MariaDB with MyRocks, with --datadir=/data. Start it with these options:
#
# --plugin-load-add=ha_rocksdb.so --rocksdb=FORCE
#     Without FORCE, a server that can't open RocksDB runs on without it, and looks healthy.
# --rocksdb_validate_tables=2
#     Otherwise MyRocks can refuse to start on every member after a crash during ALTER TABLE or
#     RENAME TABLE.
# --skip-innodb --default-storage-engine=aria
#     We have not tried InnoDB. Its files are replicated, but each sync compares them.
# --rocksdb_flush_log_at_trx_commit=1 (the default)
#     With 0 or 2, the server answers up to a second before it writes to the WAL. Neither the
#     barrier nor `durability` protects those writes.
#
# With --log-bin=binlog, also:
#
# --sync_binlog=1
#     With 0, the default, OnSync doesn't protect the writes, and the status names the binlog.
# --max_binlog_size=16M, unless the data is on ext4, XFS or Btrfs
#     Elsewhere each sync reads the whole binlog. Above 128 MiB the status names the binlog.
cluster: mariadb
dataDirectory: /data
bucket:
  url: s3://my-bucket/mariadb
durability: OnSync # OnReply can't protect MyRocks, because it uses manual_wal_flush
exclude: ["*.pid", "*.err"]
health:
  tcp: 127.0.0.1:3306
  startupTimeout: 4m # the first start syncs hundreds of times, and each sync waits for the bucket
