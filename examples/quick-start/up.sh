#!/bin/sh
# The quick start on a laptop: builds the images and starts three members in a kind cluster.
# A second run keeps the cluster and its data. Running pods keep their images.
set -eu

fail() {
  echo "$1" >&2
  exit 1
}
need() {
  command -v "$1" > /dev/null || fail "The quick start needs $1: install it from $2"
}

need docker https://docs.docker.com/get-started/get-docker/
need kind https://kind.sigs.k8s.io/docs/user/quick-start/
need kubectl https://kubernetes.io/docs/tasks/tools/
need helm https://helm.sh/docs/intro/install/
docker info > /dev/null 2>&1 || fail "Can't reach Docker: start it, and check with \`docker info\`."

CDPATH='' cd "$(dirname "$0")/../.."
# With a kubeconfig of its own, no command can reach another cluster or change your current context.
export KUBECONFIG="$PWD/.cache/kubeconfig"
unset HELM_KUBECONTEXT HELM_KUBEAPISERVER
mkdir -p .cache

docker build --tag metamaster:dev .
docker build --tag metamaster-kv-master:latest --target kv-master .
if kind get clusters 2> /dev/null | grep -qx metamaster; then
  kind export kubeconfig --name metamaster
else
  kind create cluster --name metamaster --wait 5m
fi
kind load docker-image --name metamaster metamaster:dev metamaster-kv-master:latest
sh examples/quick-start/deploy.sh "$KUBECONFIG"

echo
echo "To use the cluster:    export KUBECONFIG=\"$KUBECONFIG\""
echo "To delete the cluster: kind delete cluster --name metamaster"
