#!/bin/sh
# Checks the cluster of up.sh: a client in a pod keeps its rows through a lost primary and
# `kubectl scale`. GitHub runs this on kind, quickstart.cluster.test.ts on the local cluster.
set -eu
export KUBECONFIG="${1:?pass the kubeconfig file of a test cluster}"

# The client checks all earlier rows, then adds more.
rows=0
run_client() {
  kubectl exec -i client -- /bin/node --input-type=module - "run-$$" $rows $((rows + 20)) \
    < "$(dirname "$0")/client.js"
  rows=$((rows + 20))
}
# The status reports no primary while the primary answers too slowly.
primary() {
  kubectl wait mmc/meta --for=jsonpath='{.status.primary}' -o jsonpath='{.status.primary}'
}
scale() {
  kubectl scale mmc/meta --replicas="$1"
  for field in replicas readyReplicas; do
    kubectl wait mmc/meta --for=jsonpath="{.status.$field}=$1" --timeout=5m
  done
}

trap 'kubectl delete pod client --now --ignore-not-found' EXIT
kubectl run client --image=metamaster-kv-master:latest --image-pull-policy=Never \
  --command -- /bin/node -e 'setInterval(() => {}, 1000)'
kubectl wait pod/client --for=condition=Ready --timeout=2m
run_client

lost=$(primary)
kubectl delete pod "$lost"
kubectl wait mmc/meta --for=jsonpath="{.status.lastFailover.from}=$lost" --timeout=2m
run_client
echo "$(primary) has taken over from $lost."

scale 4
scale 2
run_client
kubectl get mmc
