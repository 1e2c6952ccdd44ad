#!/bin/sh
# Starts the store, the operator and three members in a cluster that has the images of up.sh.
# Run it in the root of the repository.
set -eu
export KUBECONFIG="${1:?pass the kubeconfig file of a test cluster}"

echo "Starting an object store, the operator and three members ..."
kubectl apply -f examples/kind-store.yaml
helm upgrade --install metamaster charts/metamaster -n metamaster-system --create-namespace --wait \
  --set image.repository=metamaster --set image.tag=dev --set image.pullPolicy=Never > /dev/null
kubectl wait deployment/store --for=condition=Available --timeout=5m
kubectl apply -f examples/kind.yaml
kubectl wait mmc/meta --for=jsonpath='{.status.readyReplicas}'=3 --timeout=5m
kubectl wait mmc/meta --for=condition=Ready --timeout=5m
kubectl get mmc
