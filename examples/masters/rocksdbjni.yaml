# A Java program that opens /data/meta with rocksdbjni, and writes with WriteOptions.setSync(true).
cluster: rocksdbjni
dataDirectory: /data
bucket:
  url: s3://my-bucket/rocksdbjni
durability: OnSync
