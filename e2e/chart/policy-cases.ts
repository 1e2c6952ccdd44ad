// Requests of the operator's ServiceAccount that RBAC allows, in the namespace `meta`.

export interface PolicyCase {
  readonly what: string;
  readonly args: readonly string[];
  readonly stdin?: object;
}

const labels = { "metamaster.io/cluster": "own" };
const RBAC = "rbac.authorization.k8s.io";
const containers = [{ name: "c", image: "i" }];

function object(apiVersion: string, kind: string, rest: object, metadata: object = {}): object {
  return { apiVersion, kind, metadata: { name: "own", labels, ...metadata }, ...rest };
}

export function statefulSet(pod: object, metadata: object = {}, selector: object = labels): object {
  const template = { metadata: { labels: selector }, spec: { containers, ...pod } };
  const spec = { selector: { matchLabels: selector }, template };
  return object("apps/v1", "StatefulSet", { spec }, metadata);
}

function cronJob(pod: object, metadata: object = {}, own: object = {}): object {
  const template = { metadata: own, spec: { containers, restartPolicy: "Never", ...pod } };
  const spec = { schedule: "@daily", jobTemplate: { spec: { template } } };
  return object("batch/v1", "CronJob", { spec }, metadata);
}

const pod = (metadata: object): object => object("v1", "Pod", { spec: { containers } }, metadata);
const claim = (metadata: object): object => {
  const spec = { accessModes: ["ReadWriteOnce"], resources: { requests: { storage: "1Gi" } } };
  return object("v1", "PersistentVolumeClaim", { spec }, metadata);
};
const lease = (metadata: object): object => object("coordination.k8s.io/v1", "Lease", {}, metadata);
const service = (spec: object, metadata: object = {}): object =>
  object("v1", "Service", { spec: { selector: labels, ports: [{ port: 1 }], ...spec } }, metadata);
const slice = (more: object): object => {
  const own = { labels: { ...labels, "kubernetes.io/service-name": "other", ...more } };
  return object(
    "discovery.k8s.io/v1",
    "EndpointSlice",
    { addressType: "IPv4", endpoints: [] },
    own,
  );
};
const OURS = { "endpointslice.kubernetes.io/managed-by": "metamaster.io" };
const HEADLESS = { "service.kubernetes.io/headless": "" };
const role = (group: string, resource: string, verb: string, resourceNames?: string[]): object =>
  object(`${RBAC}/v1`, "Role", {
    rules: [{ apiGroups: [group], resources: [resource], verbs: [verb], resourceNames }],
  });
const binding = (kind: string, name: string, to: string, subject: object): object => {
  const [roleKind, roleName] = to.split(" ");
  const roleRef = { apiGroup: RBAC, kind: roleKind, name: roleName };
  return object(`${RBAC}/v1`, kind, { roleRef, subjects: [subject] }, { name });
};
const account = (namespace: string): object => ({ kind: "ServiceAccount", name: "own", namespace });
const secured = (securityContext: object): object[] => [{ name: "s", image: "i", securityContext }];
const other = { name: "other", labels: {} };
const OPERATOR_ROLE = "ClusterRole metamaster-operator";
const MEMBER_ROLE = "ClusterRole metamaster-member";

/** An administrator creates these first. */
export const existing: readonly object[] = [
  object("v1", "ServiceAccount", {}, { name: "default" }),
  pod({ name: "own-0" }),
  claim({ name: "data-own-0" }),
  lease({}),
  object(`${RBAC}/v1`, "Role", {}, { name: "own" }),
  ...[pod, claim, lease].map((make) => make(other)),
  service({}, other),
  statefulSet({}, other),
  cronJob({}, other),
  object("v1", "ServiceAccount", {}, other),
  // kubectl reads a subresource before it patches it.
  { ...role("", "pods/status", "get"), metadata: { name: "kubectl" } },
  binding("RoleBinding", "kubectl", "Role kubectl", {
    ...account("metamaster-system"),
    name: "metamaster-operator",
  }),
  binding("ClusterRoleBinding", "strong", OPERATOR_ROLE, { ...account("meta"), name: "strong" }),
];

const create = (what: string, stdin: object, namespace = "meta"): PolicyCase => ({
  what,
  args: ["create", "-n", namespace, "-f", "-", "--validate=false"],
  stdin,
});
const run = (command: string): PolicyCase => ({
  what: command,
  args: [...command.split(" "), "-n", "meta"],
});

export const admitted: readonly PolicyCase[] = [
  run("annotate pod own-0 metamaster.io/switchover-to=own-1"),
  run('patch pvc data-own-0 -p {"metadata":{"labels":{"a":"b"}}}'),
  run("delete pod own-0"),
  run("delete pvc data-own-0"),
  run("delete lease own"),
  create("a pod", pod({ name: "own-1" })),
  create("a claim", claim({ name: "own-1" })),
  create("the slice of an alias", slice({ ...OURS, ...HEADLESS })),
  create("a CronJob", cronJob({}, { name: "own-backup" })),
  create(
    "a sidecar as root",
    statefulSet({ containers: secured({ capabilities: { add: ["SYS_PTRACE"] } }) }),
  ),
  create(
    "host access by label",
    statefulSet({ containers: secured({ privileged: true }) }),
    "hosts",
  ),
];

/** By a part of the policy's message. */
export const denied: Readonly<Record<string, readonly PolicyCase[]>> = {
  "spec of a MetaMasterCluster": [run('patch mmc kept --type=merge -p {"spec":{"replicas":0}}')],
  "namespaces of Kubernetes": [
    create("a StatefulSet in kube-system", statefulSet({}), "kube-system"),
    create("a CronJob in kube-system", cronJob({}), "kube-system"),
    create("a node's Lease", lease({}), "kube-node-lease"),
  ],
  "named after a cluster": [
    ...["pod", "pvc", "statefulset", "cronjob", "lease"].map((kind) =>
      run(`delete ${kind} other --wait=false`),
    ),
    ...["service", "serviceaccount"].map((kind) =>
      run(`label ${kind} other metamaster.io/cluster=other`),
    ),
    run("label pod own-0 metamaster.io/cluster-"),
    run("delete clusterrolebinding strong"),
    create("another name", service({}, { name: "database" })),
  ],
  "only its own EndpointSlices": [
    create("a slice that kube-proxy would use", slice(OURS)),
    create("a slice in the name of Kubernetes", slice(HEADLESS)),
  ],
  "only as a dry run": [
    create("a pod", pod({ name: "own-1" })),
    create("a claim", claim({ name: "own-1" })),
  ],
  "only the metadata of a pod": [
    run("set image pod/own-0 c=another"),
    run('patch pod own-0 --subresource=status -p {"status":{"podIP":"192.0.2.1"}}'),
  ],
  "a Service of the operator": [
    create("externalIPs", service({ externalIPs: ["192.0.2.1"] })),
    create("ExternalName", service({ type: "ExternalName", externalName: "example.com" })),
    create("other pods", service({ selector: { app: "other" } })),
  ],
  "select only the pods": [
    create("a budget", object("policy/v1", "PodDisruptionBudget", { spec: { selector: {} } })),
    create("a StatefulSet", statefulSet({}, {}, { app: "other" })),
  ],
  "may not look like members": [create("a member's label", cronJob({}, {}, { labels }))],
  "only what a member needs": [
    ["apps", "statefulsets", "create"],
    ["batch", "cronjobs", "create"],
    ["", "pods", "delete"],
    ["coordination.k8s.io", "leases", "create"],
    ["", "pods", "delete", "other"],
    ["", "pods", "patch", "own-0"],
    ["", "namespaces", "get"],
    ["coordination.k8s.io", "leases", "update", "other"],
  ].map(([group = "", resource = "", verb = "", ...names]) => ({
    what: `${verb} ${resource} ${names.join()}`,
    args: [
      "apply",
      "--server-side",
      "--force-conflicts",
      "--validate=false",
      "-n",
      "meta",
      "-f",
      "-",
    ],
    stdin: role(group, resource, verb, names),
  })),
  "bind only a member's roles": [
    create(
      "its own role",
      binding("ClusterRoleBinding", "metamaster:meta:own", OPERATOR_ROLE, account("meta")),
    ),
    create(
      "another namespace",
      binding("ClusterRoleBinding", "metamaster:meta:own", MEMBER_ROLE, account("default")),
    ),
    create(
      "its own role in a namespace",
      binding("RoleBinding", "own", OPERATOR_ROLE, account("meta")),
    ),
    create(
      "a group",
      binding("RoleBinding", "own", "Role own", { kind: "Group", name: "system:authenticated" }),
    ),
  ],
  "metamaster.io/host-access=true": [
    { hostNetwork: true },
    { hostPID: true },
    { hostIPC: true },
    { volumes: [{ name: "root", hostPath: { path: "/" } }] },
    { containers: secured({ privileged: true }) },
    { initContainers: secured({ capabilities: { add: ["SYS_ADMIN"] } }) },
    { initContainers: secured({ capabilities: { add: ["NET_ADMIN"] } }) },
    {
      initContainers: [
        { ...secured({ capabilities: { add: ["NET_ADMIN"] } })[0], name: "metamaster-isolate" },
      ],
    },
  ].flatMap((spec) =>
    [statefulSet, cronJob].map((make) =>
      create(`${make.name} ${JSON.stringify(spec)}`, make(spec)),
    ),
  ),
  "in the whole Kubernetes cluster": [
    create("a strong ServiceAccount", statefulSet({ serviceAccountName: "strong" })),
    create("a CronJob with it", cronJob({ serviceAccountName: "strong" })),
    create("its older field", statefulSet({ serviceAccount: "strong" })),
    create(
      "the operator's own",
      statefulSet({ serviceAccountName: "metamaster-operator" }),
      "metamaster-system",
    ),
  ],
};
