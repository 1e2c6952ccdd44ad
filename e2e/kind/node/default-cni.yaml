# kind applies this file. The entrypoint has already set up the pods' network.
{ apiVersion: v1, kind: ConfigMap, metadata: { name: no-network-plugin, namespace: kube-system } }
