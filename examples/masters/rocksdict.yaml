# A Python program that opens /data/meta with rocksdict, and writes with WriteOptions.sync = True.
cluster: rocksdict
dataDirectory: /data
bucket:
  url: s3://my-bucket/rocksdict
durability: OnSync
