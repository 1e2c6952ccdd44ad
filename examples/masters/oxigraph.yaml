# Oxigraph, with its store in /data/oxigraph.
#
# We tried it only with the barrier. Without that call, or another value of `durability`, the last
# writes can be lost with a machine (docs/guarantees.md).
cluster: oxigraph
dataDirectory: /data
bucket:
  url: s3://my-bucket/oxigraph
durability: Async # the program around Oxigraph calls the barrier
