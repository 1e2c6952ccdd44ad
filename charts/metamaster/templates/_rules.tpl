{{- /* The operator's permissions in the namespaces that it manages. e2e/chart/rights.kube.test.ts tests the operator with exactly these. */}}
{{- define "metamaster.rules" -}}
- apiGroups: ["metamaster.io"]
  resources: ["metamasterclusters"]
  verbs: ["get", "list", "watch", "patch"]
- apiGroups: ["metamaster.io"]
  resources: ["metamasterclusters/status", "metamasterclusters/finalizers"]
  verbs: ["update"]
- apiGroups: ["apps"]
  resources: ["statefulsets"]
  verbs: ["get", "list", "watch", "create", "patch", "delete"]
# Backups and drills. The operator starts the first backup and the check for earlier ones, and deletes Jobs that can't start.
- apiGroups: ["batch"]
  resources: ["cronjobs"]
  verbs: ["get", "list", "watch", "create", "patch", "delete"]
- apiGroups: ["batch"]
  resources: ["jobs"]
  verbs: ["list", "watch", "create", "delete"]
# The garbage collector deletes these objects with their owner.
- apiGroups: [""]
  resources: ["services", "serviceaccounts"]
  verbs: ["get", "list", "watch", "create", "patch"]
# The status says whether the Service leads to the primary. The operator writes slices only for primaryService.aliases.
- apiGroups: ["discovery.k8s.io"]
  resources: ["endpointslices"]
  verbs: ["get", "list", "watch", "create", "patch", "delete"]
- apiGroups: ["policy"]
  resources: ["poddisruptionbudgets"]
  verbs: ["get", "list", "watch", "create", "patch", "delete"]
- apiGroups: ["rbac.authorization.k8s.io"]
  resources: ["roles", "rolebindings"]
  verbs: ["get", "list", "watch", "create", "patch"]
# Volumes are resized, and deleted with deletionPolicy: Delete.
- apiGroups: [""]
  resources: ["persistentvolumeclaims"]
  verbs: ["get", "list", "watch", "patch", "delete"]
# Pods are replaced one by one, and an annotation on the primary's pod requests a switchover.
- apiGroups: [""]
  resources: ["pods"]
  verbs: ["get", "list", "watch", "patch", "delete"]
# The operator only grants this to the members, which set their pods' labels through it.
- apiGroups: [""]
  resources: ["pods/status"]
  verbs: ["patch"]
# The operator only grants this to the members, which tell a copy from the original by the UID of their namespace.
- apiGroups: [""]
  resources: ["namespaces"]
  verbs: ["get"]
# Only for dry runs: no pod or volume is deleted if its successor would be refused.
- apiGroups: [""]
  resources: ["pods", "persistentvolumeclaims"]
  verbs: ["create"]
# The operator creates, annotates and deletes a cluster's Lease, and reads the Lease of a node whose member doesn't answer. The other verbs are here because it grants them to the members, and RBAC only allows granting what one has.
- apiGroups: ["coordination.k8s.io"]
  resources: ["leases"]
  verbs: ["create", "get", "update", "patch", "delete"]
- apiGroups: [""]
  resources: ["events"]
  verbs: ["create"]
{{- end }}
