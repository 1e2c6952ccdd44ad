import { describe, expect, test } from "@jest/globals";
import type * as k8s from "@kubernetes/client-node";
import { resource, type MetaMasterCluster } from "../../../crds/src/index.ts";
import * as shapes from "../../../e2e/scenarios/adopt/shapes.ts";
import { nameOf } from "../../../operator/src/base/object.ts";
import { allContainers, userPodSpec } from "../../../operator/src/objects/user-pod.ts";
import { volumeWarnings } from "./adoption-notes.ts";
import { adoptedSpec } from "./cluster-spec.ts";
import { membersPolicies } from "./network-policy.ts";
import { refuseAdvertisedAddress, refuseObstacles, type Candidate } from "./obstacles.ts";
import { shrinkSteps } from "./old-stateful-set.ts";
import { plainStatefulSet, servesClaim } from "./plain-master.ts";
import { routeOf, routeToPlainMaster, routeToPrimary } from "./services.ts";
import type { Objects } from "./objects.ts";
import { configMapCopies, refuseUneditedCopies } from "./settings-copies.ts";
import {
  findMaster,
  hasLayout,
  masterMounts,
  sourceClaims,
  volumeLayout,
} from "./volume-layout.ts";
import { claimTemplatesOf, podNamesOf, type Workload } from "./workload.ts";

type Trait = shapes.Trait;

/** Returns the tutorial's StatefulSet with these traits, as if it ran. Its last pod is adopted. */
function candidateOf(traits: readonly Trait[], more: Partial<Workload> = {}): Candidate {
  const { set, spec, pod: template, services, others } = shapes.objectsWith(...traits);
  set.metadata = { ...set.metadata, namespace: "db" };
  const podNames = podNamesOf(set);
  const podName = podNames.at(-1)!;
  const labels = {
    ...spec.template.metadata?.labels,
    "statefulset.kubernetes.io/pod-name": podName,
  };
  const workload: Workload = {
    name: "kvrocks",
    set,
    template,
    podNames,
    podName,
    pod: { metadata: { name: podName, labels }, spec: template, status: { phase: "Running" } },
    pods: podNames.map((name) => ({
      metadata: { name },
      status: { conditions: [{ type: "Ready", status: "True" }] },
    })),
    otherPods: [],
    claims: [
      ...(spec.volumeClaimTemplates ?? []).map((claim) => ({
        ...claim,
        metadata: { name: `${nameOf(claim)}-${podName}` },
      })),
      ...others.filter((each: k8s.KubernetesObject) => each.kind === "PersistentVolumeClaim"),
    ],
    services,
    policies: [],
    budgets: [],
    configMaps: [],
    flags: "--context prod -n db",
    ...more,
  };
  const master = findMaster(workload, "kvrocks");
  return { workload, master, layout: volumeLayout(workload, master) };
}

function clusterOf(candidate: Candidate): MetaMasterCluster {
  const own = { bucket: { url: "s3://bucket/db" }, durability: "OnReply" };
  const spec = resource.shape.spec.parse({ ...own, ...adoptedSpec(candidate) });
  return { metadata: { name: "kvrocks", namespace: "db" }, spec } as MetaMasterCluster;
}

const script =
  (text: string): Trait =>
  ({ master }) => {
    master.command = ["sh", "-c", text];
  };
const inPod =
  (fields: Partial<k8s.V1PodSpec>): Trait =>
  ({ pod }) => {
    Object.assign(pod, fields);
  };
const inSpec =
  (fields: Partial<k8s.V1StatefulSetSpec>): Trait =>
  ({ spec }) => {
    Object.assign(spec, fields);
  };
const inMaster =
  (fields: Partial<k8s.V1Container>): Trait =>
  ({ master }) => {
    Object.assign(master, fields);
  };
const claim = (name: string, accessMode = "ReadWriteOnce"): k8s.V1PersistentVolumeClaim => ({
  metadata: { name },
  spec: { accessModes: [accessMode] },
});
const OWN = claim("storage-kvrocks-0");
const mountsShared = inPod({ volumes: [{ name: "x", persistentVolumeClaim: { claimName: "x" } }] });

describe("what can't be kept is refused with the reason", () => {
  test.each<[string, Trait[], Partial<Workload>?]>([
    ["hostNetwork", [inPod({ hostNetwork: true })]],
    ["hostPort", [inMaster({ ports: [{ containerPort: 6666, hostPort: 6666 }] })]],
    ["block device", [inMaster({ volumeDevices: [{ name: "x", devicePath: "/dev/x" }] })]],
    ["None of its containers mounts", [inSpec({ volumeClaimTemplates: [] })]],
    [
      "would be deleted",
      [inSpec({ persistentVolumeClaimRetentionPolicy: { whenDeleted: "Delete" } })],
    ],
    [
      "would be deleted",
      [inSpec({ persistentVolumeClaimRetentionPolicy: { whenScaled: "Delete" } })],
    ],
    ["doesn't run with the current template", [], { pod: undefined }],
    ["volumes of earlier pods", [], { claims: [OWN, claim("storage-kvrocks-2")] }],
    ["volumes of earlier pods", [shapes.subPath], { claims: [OWN, claim("replicated-kvrocks-0")] }],
    ["Not all of its pods are ready", [shapes.group], { pods: [] }],
    ["without a network", [({ pod }) => pod.containers.push({ name: "istio-proxy" })]],
    ["only one node can", [mountsShared], { claims: [OWN, claim("x")] }],
    ["mounts a claim of its own", [shapes.existingClaim, shapes.group]],
    [
      "also mounts the claim existing",
      [shapes.existingClaim],
      { otherPods: [{ spec: shapes.objectsWith(shapes.existingClaim).pod }] },
    ],
    [
      "also selects the pod",
      [],
      { otherPods: [{ metadata: { name: "worker", labels: { app: "kvrocks" } } }] },
    ],
    [
      "The ConfigMap start reads the host name",
      [],
      { configMaps: [{ metadata: { name: "start" }, data: { a: "id=$(hostname)" } }] },
    ],
    ...[
      "--id=$(hostname)",
      "x=`hostname -s`",
      "$(/bin/hostname -f)",
      "hostname | cut -d- -f2",
      "cat /etc/hostname",
      "$(uname -n)",
    ].map((text): [string, Trait[]] => ["reads the host name from the kernel", [script(text)]]),
  ])("%s (case %#)", (...[reason, traits, more]) => {
    const refuse = (): void => refuseObstacles(candidateOf(traits, more));
    expect(refuse).toThrow(reason);
    // Such a command may delete a claim, so it must not reach another namespace.
    const hint = expect.not.stringMatching(/kubectl (?!.*--context prod -n db)/);
    expect(refuse).toThrow(expect.objectContaining({ hint }));
  });

  test.each<[string, Trait[], Partial<Workload>?]>([
    [
      "a claim that many nodes can mount",
      [mountsShared],
      { claims: [OWN, claim("x", "ReadWriteMany")] },
    ],
    [
      "the claim of a StatefulSet with a longer name",
      [],
      { claims: [OWN, claim("storage-kvrocks-b-1")] },
    ],
    ...[
      "--id=$HOSTNAME",
      "--id=$(HOSTNAME)",
      "--ip=$(hostname -i)",
      "# $(hostname)",
      "--hostname=a",
    ].map((text): [string, Trait[]] => [text, [script(text)]]),
  ])("but not %s", (...[_what, traits, more]) => {
    expect(() => refuseObstacles(candidateOf(traits, more))).not.toThrow();
  });
});

const initContainer: Trait = ({ pod, master }) => {
  const volumeMounts = [{ name: "storage", mountPath: "/all" }];
  pod.initContainers = [{ name: "init", image: master.image ?? "", volumeMounts }];
};
const nested: Trait = ({ master }) => {
  const { subPath = "." } = master.volumeMounts![0]!;
  master.volumeMounts!.push({ name: "storage", mountPath: "/wal", subPath: `${subPath}/wal/` });
};
const TRAITS = {
  group: shapes.group,
  subPath: shapes.subPath,
  secondClaim: shapes.secondClaim,
  nested,
  initContainer,
};
/** Every subset of the traits, by their names. */
const COMBINATIONS = Object.keys(TRAITS)
  .reduce<string[][]>((sets, name) => [...sets, ...sets.map((set) => [...set, name])], [[]])
  .map(
    (names) =>
      [
        names.join(" + ") || "none",
        names.map((name) => TRAITS[name as keyof typeof TRAITS]),
      ] as const,
  );

const clean = (...parts: (string | undefined)[]): string =>
  parts
    .flatMap((part) => (part ?? "").split("/"))
    .filter((part) => part !== "" && part !== ".")
    .join("/");

describe.each(COMBINATIONS)("with the traits %s", (_names, traits) => {
  const candidate = candidateOf([...traits, shapes.headlessOnly, shapes.usesItsName]);
  const { workload, layout } = candidate;
  const cluster = clusterOf(candidate);
  const pod = userPodSpec(cluster.spec);

  test("each container finds the same files under the same paths", () => {
    const before = allContainers(workload.template).flatMap(
      ({ volumeMounts = [] }) => volumeMounts,
    );
    const after = allContainers(pod).flatMap(({ volumeMounts = [] }) => volumeMounts);
    for (const [index, old] of before.entries()) {
      const source = layout.sources.find(
        ({ template, subPath }) => template === old.name && clean(old.subPath).startsWith(subPath),
      )!;
      const below = clean(old.subPath).slice(source.subPath.length);
      const { name, mountPath, subPath = "" } = after[index]!;
      expect([name, mountPath, subPath]).toEqual([
        layout.volume,
        old.mountPath,
        clean(source.folder, below),
      ]);
    }
  });

  test("the cutover accepts the mounts that were printed", () => {
    expect(hasLayout(cluster.spec, layout, findMaster(workload, "kvrocks"))).toBe(true);
  });

  test("the old volumes are either used as they are, or stay untouched", () => {
    const needsCopy = [shapes.group, shapes.subPath, shapes.secondClaim].some((each) =>
      traits.includes(each),
    );
    expect(layout.isCopy).toBe(needsCopy);
    expect(claimTemplatesOf(workload.set).includes(layout.volume)).toBe(!needsCopy);
  });

  test("a standby holds the master's process only if nothing else can touch the volume", () => {
    const isSimple = [shapes.secondClaim, nested, initContainer].every(
      (each) => !traits.includes(each),
    );
    expect(cluster.spec.gate).toBe(isSimple ? "HoldProcess" : "HoldStart");
  });

  test("the master keeps the adopted pod's name, and the clients the names of all pods", () => {
    const { podName, podNames } = workload;
    expect(pod.containers[0]?.env).toEqual([
      { name: "POD", value: podName },
      { name: "HOSTNAME", value: podName },
    ]);
    expect(pod.hostAliases?.[0]?.hostnames).toContain(`${podName}.peers.db.svc.cluster.local`);
    expect(cluster.spec.primaryService.aliases).toEqual(podNames.map((name) => `${name}.peers`));
  });

  test.each(["kvrocks-0", "kvrocks-1"])(
    "after leaving, only the volume of %s is served",
    (member) => {
      const original = {
        ...layout,
        set: workload.set,
        pod: workload.podName,
        uid: "",
        routes: [],
        budgets: [],
        release: undefined,
      };
      const plain = plainStatefulSet(original, cluster, member);
      const dataClaim = `${layout.volume}-${member}`;
      expect(podNamesOf(plain)).toEqual([workload.podName]);
      expect(servesClaim(plain, dataClaim)).toBe(true);
      expect(plain.spec?.template.spec?.containers[0]?.env).toEqual(
        workload.template.containers[0]?.env,
      );

      // Kubernetes accepts the old manifest only if the claim templates are the same.
      const acceptsOldManifest = claimTemplatesOf(plain).length > 0;
      expect(acceptsOldManifest).toBe(servesClaim(workload.set, dataClaim));
    },
  );
});

const immutable = (set: k8s.V1StatefulSet): unknown => [set.spec?.selector, claimTemplatesOf(set)];

describe.each<[string, Trait[], string[]]>([
  ["alone", [], ["existing"]],
  ["with a subPath and an init container", [shapes.subPath, initContainer], ["existing"]],
  ["beside a template", [shapes.secondClaim], ["existing", "journal-kvrocks-0"]],
])("a claim that is not from a template, %s,", (_, traits, sources) => {
  const candidate = candidateOf([...traits, shapes.existingClaim]);
  const { workload, layout } = candidate;
  const cluster = clusterOf(candidate);
  const original = {
    ...layout,
    set: workload.set,
    pod: "kvrocks-0",
    uid: "",
    routes: [],
    budgets: [],
    release: undefined,
  };
  const plain = plainStatefulSet(original, cluster, "kvrocks-0");

  test("is copied, and no member mounts it", () => {
    refuseObstacles(candidate);
    expect([layout.isCopy, sourceClaims(layout, "kvrocks-0")]).toEqual([true, sources]);
    expect(userPodSpec(cluster.spec).volumes).toEqual([]);
    expect(volumeWarnings(cluster)).toEqual([]);
    expect(hasLayout(cluster.spec, layout, candidate.master)).toBe(true);
  });

  test("is not served after leaving, not even if the old manifest is applied", () => {
    expect(servesClaim(plain, "replicated-kvrocks-0")).toBe(true);
    expect(servesClaim(plain, "existing")).toBe(false);
    expect(immutable(plain)).not.toEqual(immutable(workload.set));
  });

  test("can be adopted again after leaving, onto other claims", () => {
    const template = plain.spec!.template.spec!;
    const again = candidateOf([], {
      set: plain,
      template,
      claims: [claim("replicated-kvrocks-0")],
    });
    refuseObstacles(again);
    expect(again.layout.volume).toBe("replicated-again");
  });
});

test("a claim that many nodes can mount is copied only if the pod has no other", () => {
  const claims = [claim("existing", "ReadWriteMany"), claim("journal-kvrocks-0")];
  const sourcesWith = (...traits: Trait[]): string[] =>
    sourceClaims(candidateOf([...traits, shapes.existingClaim], { claims }).layout, "kvrocks-0");
  expect(sourcesWith()).toEqual(["existing"]);
  expect(sourcesWith(shapes.secondClaim)).toEqual(["journal-kvrocks-0"]);
});

test("a claim that the members share gets a warning", () => {
  const candidate = candidateOf([mountsShared], { claims: [OWN, claim("x", "ReadWriteMany")] });
  expect(volumeWarnings(clusterOf(candidate))).toEqual([expect.stringContaining("the claim x,")]);
});

test("each folder of a copy is named after the master's path, where the sidecar looks for WALs", () => {
  const { sources } = candidateOf([shapes.subPath, shapes.secondClaim]).layout;
  expect(sources.map(({ folder }) => folder)).toEqual(["var/lib/kvrocks", "journal"]);
});

/** Returns a master with two claims at these paths, for `--data-directory`. */
function mountsAt(
  [first = "", second = ""]: readonly string[],
  directory: string | undefined,
  more: Partial<k8s.V1Container> = {},
): Candidate {
  const volumeMounts = [
    { name: "storage", mountPath: first },
    { name: "journal", mountPath: second },
    ...(more.volumeMounts ?? []),
  ];
  const traits = [shapes.secondClaim, inMaster({ ...more, volumeMounts })];
  const { workload, master } = candidateOf(traits);
  return { workload, master, layout: volumeLayout(workload, master, directory) };
}

describe("with a directory for several claims", () => {
  const CLAIMS = ["/opt/data/meta", "/opt/data/raft/journal/"];
  const WHOLE = { name: "replicated", mountPath: "/opt/data" };

  test("the master mounts the whole volume there, and a standby holds its process", () => {
    const candidate = mountsAt(CLAIMS, "/opt/data");
    const { spec } = clusterOf(candidate);

    expect(candidate.layout.sources.map(({ folder }) => folder)).toEqual(["meta", "raft/journal"]);
    expect(spec).toMatchObject({ dataDirectory: "/opt/data", gate: "HoldProcess" });
    expect(userPodSpec(spec).containers[0]?.volumeMounts).toEqual([WHOLE]);
  });

  test("a claim below another volume keeps its own mount", () => {
    const scratch = { name: "scratch", mountPath: "/opt/data/raft" };
    const { layout, master } = mountsAt(CLAIMS, "/opt/data", { volumeMounts: [scratch] });
    expect(masterMounts(layout, master)).toEqual([
      WHOLE,
      { name: "replicated", mountPath: CLAIMS[1], subPath: "raft/journal" },
      scratch,
    ]);
  });

  test.each([
    "/",
    "/opt",
    "opt/data",
    "/opt//data",
    "/opt/data/.",
    "/opt/data/meta",
    "/opt/data-2",
  ])("%s is refused, with the right directory", (directory) => {
    expect(() => mountsAt(CLAIMS, directory)).toThrow("their directory is /opt/data,");
  });

  test.each<[string, string[], Partial<k8s.V1Container>]>([
    ["no parent directory in common", ["/opt/data/meta", "/journal"], {}],
    ["their directory is /opt,", ["/opt/data/meta", "/opt/data-2"], {}],
    ["their directory is /opt,", ["/opt/data/meta", "/opt/data"], {}],
    ["mounts the volume x at", CLAIMS, { volumeMounts: [{ name: "x", mountPath: "/opt/data/" }] }],
    ["would hide the program", CLAIMS, { command: ["/opt/data/bin/server"] }],
  ])("the refusal says: %s", (reason, claims, more) => {
    expect(() => mountsAt(claims, "/opt/data", more)).toThrow(reason);
  });

  test.each([
    [undefined, "/opt/data"],
    ["/opt/data", "/metamaster/data"],
  ])("a resource printed for %s no longer fits if dataDirectory becomes %s", (printed, edited) => {
    const original = mountsAt(CLAIMS, printed);
    const { spec } = clusterOf(original);
    const { layout, master } = mountsAt(CLAIMS, edited);

    expect(hasLayout(spec, original.layout, master)).toBe(true);
    expect(hasLayout({ ...spec, dataDirectory: edited }, layout, master)).toBe(false);
  });
});

test.each<[string, Partial<k8s.V1VolumeMount>, number]>([
  ["is dropped", {}, 1],
  ["stays if it is read-only", { readOnly: true }, 2],
])("a second mount that shows what the first one shows %s", (_what, more, count) => {
  const volumeMounts = [
    { name: "storage", mountPath: "/data" },
    { name: "storage", mountPath: "/data/wal", subPath: "wal", ...more },
  ];
  const { layout, master } = candidateOf([inMaster({ volumeMounts })]);
  expect(masterMounts(layout, master)).toEqual(volumeMounts.slice(0, count));
});

describe.each([1, 2, 3, 4, 5, 6, 7])("while a group of %i pods stops", (replicas) => {
  const cells = [0, 4].flatMap((start) =>
    Array.from({ length: replicas }, (_, index) => ({ start, leader: start + index })),
  );

  test.each(cells)("a quorum exists as long as the leader $leader (first pod: $start)", (cell) => {
    const { set } = shapes.objectsWith(inSpec({ replicas, ordinals: { start: cell.start } }));
    const leader = `kvrocks-${cell.leader}`;
    const all = podNamesOf(set);
    const steps = [all, ...shrinkSteps({ set, pod: leader }), []];

    for (const kept of steps) {
      // A StatefulSet can keep only consecutive pods.
      expect(all.join()).toContain(kept.join());
      expect(kept.length > replicas / 2).toBe(kept.includes(leader));
    }

    const last = steps.findLastIndex((kept) => kept.includes(leader));
    expect(steps[last + 1]).toEqual(steps[last]?.filter((pod) => pod !== leader));
  });
});

test.each([
  ["kvrocks-0,kvrocks-2", "kvrocks-0,kvrocks-2", true],
  ["kvrocks-0,kvrocks-2", "kvrocks-2", false],
  ["kvrocks-0,kvrocks-2", "kvrocks-0,kvrocks-2 # only for clients", false],
  ["kvrocks-2", "kvrocks-2", false],
])("a group's settings %j, applied as %j, are refused: %s", async (list, applied, isRefused) => {
  const configMaps = [{ metadata: { name: "peers" }, data: { list } }];
  const { workload } = candidateOf([shapes.group], { configMaps });
  const objects = { find: async () => ({ data: { list: applied } }) } as Pick<Objects, "find">;

  const outcome = await refuseUneditedCopies(objects, workload).catch(String);
  expect(outcome).toEqual(isRefused ? expect.stringContaining("include kvrocks-0") : undefined);
});

test("only a group's members get their own copies of the ConfigMaps", () => {
  const configMaps = [{ metadata: { name: "peers" }, data: { list: "a,b,c" } }];
  const reads = inMaster({ envFrom: [{ configMapRef: { name: "peers" } }] });
  for (const [traits, copies] of [
    [[reads], []],
    [[reads, shapes.group], ["kvrocks-2-peers"]],
  ] as const) {
    const candidate = candidateOf(traits, { configMaps });
    const { envFrom } = userPodSpec(clusterOf(candidate).spec).containers[0]!;
    expect(configMapCopies(candidate.workload).map(nameOf)).toEqual(copies);
    expect(envFrom?.[0]?.configMapRef?.name).toBe(copies[0] ?? "peers");
  }
});

test("the ordinal and the files of the downward API are those of the adopted pod", () => {
  const index = { fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" } };
  const items = [{ path: "name", fieldRef: { fieldPath: "metadata.name" } }];
  const traits = [
    shapes.group,
    inMaster({ env: [{ name: "ID", valueFrom: index }], args: ["a.db.svc.example.org:1"] }),
    inPod({ volumes: [{ name: "info", projected: { sources: [{ downwardAPI: { items } }] } }] }),
  ];
  const { spec } = clusterOf(candidateOf(traits));
  const { containers, volumes, hostAliases } = userPodSpec(spec);
  const path = volumes?.[0]?.projected?.sources?.[0]?.downwardAPI?.items?.[0]?.fieldRef?.fieldPath;

  expect(containers[0]?.env?.[0]).toEqual({ name: "ID", value: "2" });
  expect(spec.template.metadata?.annotations?.[path?.split("'")[1] ?? ""]).toBe("kvrocks-2");
  expect(hostAliases?.[0]?.hostnames).toContain("kvrocks-2.kvrocks.db.svc.example.org");
});

const ofOnePod: Trait = ({ services: [service] }) => {
  service!.spec!.selector = { "statefulset.kubernetes.io/pod-name": "kvrocks-0" };
  service!.spec!.ports = [{ port: 80, targetPort: "redis", nodePort: 30_080 }, { port: 7000 }];
};

test("the Service of one pod leads to the primary's proxy, and back to a plain master", () => {
  const candidate = candidateOf([ofOnePod]);
  const cluster = clusterOf(candidate);
  const route = routeToPrimary(routeOf(candidate.workload.services[0]!), cluster);

  expect(route).toMatchObject({
    ports: [{ targetPort: 8402, nodePort: 30_080 }, { targetPort: 8403 }],
  });
  expect(Object.keys(route.selector)).toEqual(["metamaster.io/cluster", "metamaster.io/serving"]);
  expect(routeToPlainMaster(route, cluster)).toMatchObject({
    selector: { app: "kvrocks" },
    ports: [{ targetPort: 6666 }, { targetPort: 7000 }],
  });
});

test.each<[string, object, boolean]>([
  ["its number", { port: 6666 }, true],
  ["its name", { port: "redis" }, true],
  ["a range", { port: 6000, endPort: 7000 }, true],
  ["another port", { port: 80 }, false],
  ["UDP", { port: 6666, protocol: "UDP" }, false],
])(
  "a NetworkPolicy that opens the master's port by %s opens its proxy: %#",
  (_how, port, isOpen) => {
    const from = [{ podSelector: { matchLabels: { app: "client" } } }];
    const policy = { spec: { policyTypes: ["Ingress"], ingress: [{ from, ports: [port] }] } };
    const [printed = {}]: k8s.V1NetworkPolicy[] = membersPolicies(
      [policy],
      clusterOf(candidateOf([])),
    );
    expect(printed.spec?.ingress?.slice(2)).toEqual(
      isOpen ? [{ from, ports: [{ port: 8402 }] }] : [],
    );
    expect(printed.spec?.policyTypes).toEqual(["Ingress"]);
  },
);

test.each([
  ["status.podIP", "OnReply", true],
  ["status.podIPs", "OnReply", true],
  ["status.podIP", "OnSync", false],
  ["status.podIP", "Async", false],
  ["metadata.name", "OnReply", false],
] as const)("a master that gets %s with %s is refused: %s", (fieldPath, durability, isRefused) => {
  const candidate = candidateOf([
    ({ master }) => {
      master.env = [{ name: "ADVERTISED", valueFrom: { fieldRef: { fieldPath } } }];
    },
  ]);
  const check = () =>
    refuseAdvertisedAddress(candidate, { ...clusterOf(candidate).spec, durability });
  if (isRefused) expect(check).toThrow(/ADVERTISED.*bypass the proxy/);
  else expect(check).not.toThrow();
});
