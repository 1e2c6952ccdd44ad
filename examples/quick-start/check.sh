#!/bin/sh
# Checks the cluster of up.sh: a client in a pod keeps its rows through a lost primary and
# `kubectl scale`. GitHub runs this on kind, quickstart.cluster.test.ts on the local cluster.
set -eu
export KUBECONFIG="${1:?pass the kubeconfig file of a test cluster}"

# The client checks all earlier rows, then adds more.
run_client() {
  kubectl exec -i deploy/client -- node < "$(dirname "$0")/client.js"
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
