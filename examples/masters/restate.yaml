# Restate's server, with --base-dir /data --node-name node, and its ingress on 127.0.0.1:18080.
#
# Give all members the same node name and the same advertised address, because Restate stores them
# in its data.
cluster: restate
dataDirectory: /data
bucket:
  url: s3://my-bucket/restate
proxy:
  - listen: "*:8080"
    master: 127.0.0.1:18080
health:
  http: http://127.0.0.1:9070/health
