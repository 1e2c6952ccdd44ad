# A Python program that opens /data/meta with rocksdict, and writes with WriteOptions.sync = True.
cluster: rocksdict
dataDirectory: /data
bucket:
  url: s3://my-bucket/rocksdict
durability: OnSync
# The binding keeps its settings in this file. Without it, a program that passes no options of its
# own can't open the database on another member.
