#!/bin/sh
# deploy.sh KUBECONFIG [BUILD]: starts the store, the operator, three members and a client in a
# cluster that has the images of up.sh. Run it in the root of the repository.
#
# The images keep their tags, so BUILD identifies their content. It goes into the pods' annotations,
# and a new value therefore replaces the operator and the members.
set -eu
export KUBECONFIG="${1:?pass the kubeconfig file of a test cluster}"
build=${2:-first}

builds_of_members() {
  kubectl get pods -l metamaster.io/cluster=meta \
    -o jsonpath='{.items[*].metadata.annotations.metamaster\.io/restarted-at}'
}

echo "Starting an object store, the operator and three members ..."
kubectl apply -f examples/kind-store.yaml -f examples/quick-start/client.yaml
helm upgrade --install metamaster charts/metamaster -n metamaster-system --create-namespace --wait \
  --set image.repository=metamaster --set image.tag=dev --set image.pullPolicy=Never \
  --set-string podAnnotations.build="$build" > /dev/null
kubectl wait deployment/store deployment/client --for=condition=Available --timeout=5m
kubectl annotate --local -f examples/kind.yaml metamaster.io/restarted-at="$build" -o yaml |
  kubectl apply -f -

echo "Waiting until all members run this build ..."
deadline=$(($(date +%s) + 600))
until [ "$(builds_of_members)" = "$build $build $build" ]; do
  if [ "$(date +%s)" -gt $deadline ]; then
    kubectl describe mmc meta >&2
    echo "After ten minutes, some members don't run this build. The conditions above say why." >&2
    exit 1
  fi
  sleep 2
done
kubectl wait pods -l metamaster.io/cluster=meta --for=condition=Ready --timeout=5m
kubectl wait mmc/meta --for=jsonpath='{.status.readyReplicas}'=3 --timeout=5m
kubectl wait mmc/meta --for=condition=Ready --timeout=5m
kubectl get mmc
