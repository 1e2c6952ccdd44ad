#!/bin/bash
# node-image.sh PROGRAMS VERSITYGW: makes a stand-in for kind's node image from the programs of the
# local cluster, and puts `kind`, `kubectl` and `helm` into $STATE/bin. The image already has the
# quick start's object store, because a node can't pull it.
set -euo pipefail
here=$(dirname "$(readlink -f "$0")")
programs=$1
work=$STATE/node-image
in_engine() { "$here/engine.sh" run "$@"; }

mkdir -p "$work/bin"
cp -p "$here"/node/* "$work/"
cp -p "$programs"/kubernetes/bin/{kube-apiserver,kube-controller-manager,kube-scheduler,kube-proxy,kubeadm,kubelet,kubectl} \
  "$programs"/{coredns,pause} "$2" "$work/bin/"
cp -p "$programs/kube" "$work/bin/etcd"
images=$("$work/bin/kubeadm" config images list --kubernetes-version "$("$work/bin/kubeadm" version -o short)")
images+=$'\n'$(sed -nE 's/ *image: (versity.*)/\1/p' "$here/../../examples/kind-store.yaml" | sort -u)
sed -i "s|PAUSE_IMAGE|$(grep /pause: <<<"$images")|" "$work/containerd.toml"

# In place of kind's provisioner, each worker has five volumes, which are not reused.
{
  echo '---'
  echo '{ apiVersion: storage.k8s.io/v1, kind: StorageClass, provisioner: kubernetes.io/no-provisioner, volumeBindingMode: WaitForFirstConsumer,'
  echo '  metadata: { name: standard, annotations: { storageclass.kubernetes.io/is-default-class: "true" } } }'
  for node in metamaster-worker{,2,3}; do
    for number in {1..5}; do
      echo '---'
      echo "{ apiVersion: v1, kind: PersistentVolume, metadata: { name: $node-$number }, spec: {"
      echo "  storageClassName: standard, accessModes: [ReadWriteOnce], capacity: { storage: 10Gi }, hostPath: { path: /var/volumes/$number },"
      echo "  nodeAffinity: { required: { nodeSelectorTerms: [{ matchExpressions: [{ key: kubernetes.io/hostname, operator: In, values: [$node] }] }] } } } }"
    done
  done
} >"$work/default-storage.yaml"

for image in $images; do
  name=$(basename "${image%:*}")
  case $name in pause | coredns | versitygw) target=$name ;; *) target=program ;; esac
  in_engine docker build --provenance=false --build-arg "NAME=$name" --target "$target" --tag "$image" "$work"
done
on_every_node='/(pause|kube-proxy|coredns):'
in_engine xargs docker save --output "$work/every-node.tar" < <(grep -E "$on_every_node" <<<"$images")
in_engine xargs docker save --output "$work/control-plane.tar" < <(grep -vE "$on_every_node" <<<"$images")
in_engine docker build --provenance=false --target node --tag stand-in/kind-node "$work"

# The version is fixed, because kind warns that a later release will drop cgroup v1.
GOBIN=$STATE/kind CGO_ENABLED=0 go install sigs.k8s.io/kind@v0.33.0
cat >"$STATE/bin/kind" <<END
#!/bin/sh
[ "\$1 \$2" != "create cluster" ] || set -- "\$@" --image stand-in/kind-node
exec "$STATE/kind/kind" "\$@"
END
chmod +x "$STATE/bin/kind"
cp "$work/bin/kubectl" "$programs/helm" "$STATE/bin/"
