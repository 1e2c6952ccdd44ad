#!/bin/sh
# The quick start on a laptop: builds the images and starts three members in a kind cluster.
# A second run keeps the cluster and its data, and deploys the code as it is now.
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
case $(kind version) in
  "kind v0."[0-9].* | "kind v0."[12][0-9].* | "kind v0.3"[0-2].*)
    fail "The quick start's node image is made for kind 0.33 or later: upgrade kind."
    ;;
esac

CDPATH='' cd "$(dirname "$0")/../.."
# With a kubeconfig of its own, no command can reach another cluster or change your current context.
export KUBECONFIG="$PWD/.cache/kubeconfig"
unset HELM_KUBECONTEXT HELM_KUBEAPISERVER
mkdir -p .cache

# An attestation has the time of the build, so it would give unchanged code a new image ID.
export BUILDX_NO_DEFAULT_ATTESTATIONS=1
docker build --tag metamaster:dev .
docker build --tag metamaster-kv-master:latest --target kv-master .
build=$(docker image inspect --format '{{.Id}}' metamaster:dev metamaster-kv-master:latest | cksum)

if kind get clusters 2> /dev/null | grep -qx metamaster; then
  kind get nodes --name metamaster | grep -qx metamaster-worker3 ||
    fail "The kind cluster metamaster lacks the three workers. Delete it and its data with \`kind delete cluster --name metamaster\`, and run this script again."
  kind export kubeconfig --name metamaster
else
  kind create cluster --name metamaster --config examples/quick-start/kind-cluster.yaml --wait 5m
fi
# kind waits only for the control plane, and a worker that is late would get no member.
kubectl wait nodes --all --for=condition=Ready --timeout=5m
kind load docker-image --name metamaster metamaster:dev metamaster-kv-master:latest
sh examples/quick-start/deploy.sh "$KUBECONFIG" "${build%% *}"

echo
echo "To use the cluster:    export KUBECONFIG=\"$KUBECONFIG\""
echo "To delete the cluster: kind delete cluster --name metamaster"
