# The Ceph monitor.
#
# - The monmap contains the monitor's address, so all members need the same one. On Kubernetes use
#   the Service <name>-primary.
# - Keep the monmap and the key outside the data directory, and run --mkfs only on the first start:
#     [ -e /data/mon/kv_backend ] || ceph-mon --mkfs ...; exec ceph-mon -f ...
# - Start it with -f. Otherwise it detaches from its parent.
cluster: ceph-mon
dataDirectory: /data
bucket:
  url: s3://my-bucket/ceph-mon
restoreInPlace: Forbid # keep this default, because the OSDs don't go back (docs/operations/backups.md#masters-with-data-nodes)
durability: OnSync # it syncs each write, and its clients connect to the address in the monmap
health:
  tcp: 127.0.0.1:3300 # the address in the monmap
