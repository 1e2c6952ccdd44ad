import { afterAll, afterEach, beforeAll, describe, expect, test } from "@jest/globals";
import { KubeConfig } from "@kubernetes/client-node";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { CLUSTER_LABEL, SERVING_LABEL } from "../../api/src/labels.ts";
import { proxyPortAt } from "../../crds/src/index.ts";
import { Operator } from "../../operator/src/operator.ts";
import { SystemClock } from "../../sidecar/src/base/system/system-clock.ts";
import { startApiServer, type ApiServer } from "../cluster/api-server.ts";
import { untilEstablished } from "../cluster/established.ts";
import { until } from "../tools/wait.ts";
import { chart, Helm, root } from "./helm.ts";
import { admitted, denied, existing, statefulSet, type PolicyCase } from "./policy-cases.ts";

// Runs the operator with the service account of the chart and only its permissions.

const ACCOUNT = "system:serviceaccount:metamaster-system:metamaster-operator";
const quickstart = readFileSync(join(root, "examples/quickstart.yaml"), "utf8");
const BACKUP = `
  backup:
    bucket: { url: s3://backups/meta }
    schedule: "@daily"
    drill: { schedule: "@weekly", check: [/check] }
`;

let helm: Helm;
let server: ApiServer;
let operator: Operator | undefined;
const logged: string[] = [];

beforeAll(async () => {
  helm = await Helm.open();
  server = await startApiServer();
  for (const name of ["metamaster-system", "meta", "hosts"]) {
    await server.kubectl(["create", "namespace", name]);
  }
}, 30 * 60_000);

afterEach(async () => {
  await operator?.stop();
  operator = undefined;
});

afterAll(async () => {
  await server?.stop();
  await helm?.close();
});

async function install(...values: string[]): Promise<void> {
  const args = ["upgrade", "--install", "metamaster", chart, "-n", "metamaster-system", ...values];
  await helm.run(args, server.kubeconfig);
  await untilEstablished(server);
}

/** Returns the error, or "admitted". */
async function asOperator({ args, stdin }: Omit<PolicyCase, "what">): Promise<string> {
  return await server.kubectl([...args, "--as", ACCOUNT], JSON.stringify(stdin ?? {})).then(
    () => "admitted",
    (error: unknown) => String(error),
  );
}

/** The API server needs a moment until a policy is in force. */
async function untilAnswered(namespace: string, answer: string): Promise<void> {
  const args = ["create", "-n", namespace, "--dry-run=server", "-f", "-"];
  await untilLogged(`a StatefulSet in ${namespace} gets "${answer}"`, async () => {
    logged[0] = await asOperator({ args, stdin: statefulSet({}) });
    return logged[0].includes(answer);
  });
}

async function startOperator(namespace?: string): Promise<void> {
  logged.length = 0;
  const log = (fields: object, message: string): void => {
    const { err } = fields as { err?: unknown };
    logged.push(err instanceof Error ? `${message}: ${err.message}` : message);
  };
  const logger = { debug: log, info: log, warn: log, error: log };
  const kubeConfig = new KubeConfig();
  kubeConfig.loadFromFile(await server.kubeconfigOf("metamaster-system", "metamaster-operator"));
  const clusterWide = namespace === undefined;
  operator = new Operator(
    {
      image: "metamaster:test",
      namespace,
      clusterWide,
      hasCertificate: false,
      pullSecrets: ["registry"],
    },
    {
      kubeConfig,
      clock: new SystemClock(),
      logger,
      readReport: () => Promise.reject(new Error("No member is running")),
    },
  );
  await operator.start();
}

const get = async (...args: string[]): Promise<string> =>
  (await server.kubectl(["get", "-n", "meta", "--ignore-not-found", "-o", "name", ...args])).trim();

async function can(verb: string, resource: string, ...more: string[]): Promise<boolean> {
  const answered = server.kubectl(["auth", "can-i", verb, resource, "--as", ACCOUNT, ...more]);
  // kubectl fails if the answer is no.
  return answered.then(
    (answer) => answer.trim() === "yes",
    () => false,
  );
}

/** The operator writes the status last. */
async function untilReconciled(): Promise<void> {
  await untilLogged("the resource has a status", async () => {
    const path = "jsonpath={.status.observedGeneration}";
    return (await server.kubectl(["get", "mmc", "meta", "-n", "meta", "-o", path])) !== "0";
  });
}

/** A timeout prints the log of the operator. */
async function untilLogged(what: string, probe: () => Promise<boolean>): Promise<void> {
  await until(what, probe, { timeoutMs: 60_000, details: () => logged.join("\n") });
}

function expectNothingForbidden(): void {
  expect(logged.filter((line) => /forbidden|403/i.test(line))).toEqual([]);
}

async function createCluster(): Promise<void> {
  await server.kubectl(["apply", "-n", "meta", "-f", "-"], `${quickstart}${BACKUP}`);
  await untilReconciled();
  const states = "jsonpath={.status.backup.state} {.status.drill.state}{.status..message}";
  expect(await server.kubectl(["get", "mmc", "meta", "-n", "meta", "-o", states])).toMatch(
    /^Pending Pending/,
  );
  expectNothingForbidden();
  for (const kind of ["statefulset", "serviceaccount", "role", "rolebinding"]) {
    expect(await get(kind, "meta")).toMatch(/\/meta$/);
  }
  expect(await get("services")).toContain("service/meta-primary");
  expect(await get("poddisruptionbudget", "meta-members")).not.toBe("");
}

async function expectHabitsRefused(): Promise<void> {
  for (const [habit, advice] of [
    ["rollout restart sts/meta", "kubectl metamaster restart meta -n meta"],
    ["scale sts/meta --replicas=5", "kubectl scale mmc meta -n meta --replicas=5"],
    ["scale sts/meta --replicas=0", "kubectl scale mmc meta -n meta --replicas=0"],
    ["set image sts/meta master=other", "kubectl edit mmc meta -n meta"],
    ['patch sts/meta -p {"spec":{"minReadySeconds":1}}', "kubectl edit mmc meta -n meta"],
  ] as const) {
    await expect(server.kubectl([...habit.split(" "), "-n", "meta"])).rejects.toThrow(advice);
  }
  await server.kubectl(["annotate", "sts/meta", "team=storage", "-n", "meta"]);
}

describe("an operator for all namespaces", () => {
  test("creates every object of a cluster and deletes the ClusterRoleBinding with it", async () => {
    await install();
    await untilAnswered("kube-system", "namespaces of Kubernetes");
    await startOperator();
    await createCluster();
    expect(await get("clusterrolebinding", "metamaster:meta:meta")).not.toBe("");
    await expectHabitsRefused();
    const secrets = "-o=jsonpath={..imagePullSecrets[*].name}";
    expect(await get("statefulsets,cronjobs", secrets)).toBe("registry registry registry");
    await server.kubectl(["delete", "mmc", "meta", "-n", "meta", "--wait=false"]);
    // No garbage collector runs here, so objects with an owner remain.
    await untilLogged("the resource is gone", async () => (await get("mmc", "meta")) === "");
    expect(await get("clusterrolebinding", "metamaster:meta:meta")).toBe("");
    expectNothingForbidden();
  });

  test("may change pods, volume claims, events and its own Lease", async () => {
    for (const [verb, resource] of [
      ["delete", "pods"],
      ["patch", "pods"],
      ["patch", "persistentvolumeclaims"],
      ["delete", "persistentvolumeclaims"],
      ["create", "events"],
      ["delete", "leases.coordination.k8s.io"],
      ["list", "nodes"],
      ["create", "pods"],
      ["create", "jobs"],
      ["get", "persistentvolumes"],
      ["get", "storageclasses.storage.k8s.io"],
    ] as const) {
      expect([verb, resource, await can(verb, resource, "-n", "meta")]).toEqual([
        verb,
        resource,
        true,
      ]);
    }
    const lease = [
      "leases.coordination.k8s.io/metamaster-operator",
      "-n",
      "metamaster-system",
    ] as const;
    expect(await can("update", ...lease)).toBe(true);
  });

  test("may not read secrets, change nodes, execute commands in pods or extend its permissions", async () => {
    for (const [verb, resource] of [
      ["get", "secrets"],
      ["list", "secrets"],
      ["create", "secrets"],
      ["patch", "nodes"],
      ["patch", "jobs"],
      ["delete", "metamasterclusters.metamaster.io"],
      ["create", "clusterroles.rbac.authorization.k8s.io"],
      ["escalate", "roles.rbac.authorization.k8s.io"],
      ["bind", "clusterroles.rbac.authorization.k8s.io/cluster-admin"],
      ["impersonate", "users"],
    ] as const) {
      expect([verb, resource, await can(verb, resource, "-n", "meta")]).toEqual([
        verb,
        resource,
        false,
      ]);
    }
    expect(await can("create", "pods", "--subresource=exec", "-n", "meta")).toBe(false);
    const secrets = [
      "create",
      "role",
      "more",
      "-n",
      "meta",
      "--verb=get",
      "--resource=secrets",
      "--as",
      ACCOUNT,
    ];
    await expect(server.kubectl(secrets)).rejects.toThrow(
      /attempting to grant RBAC permissions not currently held/,
    );
    const admin = [
      "create",
      "clusterrolebinding",
      "more",
      "--clusterrole=cluster-admin",
      `--user=${ACCOUNT}`,
    ];
    await expect(server.kubectl([...admin, "--as", ACCOUNT])).rejects.toThrow(
      /attempting to grant RBAC permissions/,
    );
  });
});

describe("the admission policy", () => {
  beforeAll(async () => {
    const list = JSON.stringify({ apiVersion: "v1", kind: "List", items: existing });
    await server.kubectl(["create", "-n", "meta", "-f", "-"], list);
    const kept = quickstart.replace(/^ {2}name: meta$/m, "  name: kept");
    await server.kubectl(["create", "-n", "meta", "-f", "-"], kept);
    await server.kubectl(["label", "namespace", "hosts", "metamaster.io/host-access=true"]);
  });

  test.each(admitted)("admits $what", async ({ args, stdin = {} }) => {
    expect(await asOperator({ args: [...args, "--dry-run=server"], stdin })).toBe("admitted");
  });

  describe.each(Object.entries(denied))("says '%s' for", (message, cases) => {
    test.each(cases)("$what", async (request) => {
      expect(await asOperator(request)).toContain(message);
    });
  });

  test("can limit the operator to namespaces with a label", async () => {
    await install("--set-string", "admissionPolicy.namespaceLabels.tenant=true");
    await untilAnswered("meta", "only to namespaces with the label tenant=true");
    await server.kubectl(["label", "namespace", "meta", "tenant=true"]);
    await untilAnswered("meta", "admitted");
    await server.kubectl(["delete", "mmc", "kept", "-n", "meta"]);
  });
});

describe("a user's Service that leads to the primary", () => {
  const app = { app: "store" };
  const primary = { ...app, [CLUSTER_LABEL]: "store", [SERVING_LABEL]: "true" };
  const first = { name: "first", port: 1, targetPort: proxyPortAt(0) };
  const last = { name: "last", port: 2, targetPort: proxyPortAt(511) };
  const old = { selector: app, ports: [{ name: "first", port: 1 }] };
  const APPLY = "apply -f -";
  const SERVER_SIDE = `${APPLY} --server-side -n meta`;

  function send(command: string, changes: object): Promise<string> {
    const spec = { selector: primary, ports: [first, last], ...changes };
    const service = { apiVersion: "v1", kind: "Service", metadata: { name: "store" }, spec };
    const sent = server.kubectl(command.split(" "), JSON.stringify(service));
    return sent.then(() => "admitted", String);
  }

  beforeAll(async () => {
    // Each has its own Service, because it removes only the fields that it has set itself.
    for (const command of [APPLY, SERVER_SIDE]) {
      for (const changes of [old, {}]) expect(await send(command, changes)).toBe("admitted");
    }
  });

  test.each<[string, string, object]>([
    ["its old manifest", "would bypass", old],
    ["only its old ports, as from Helm", "would bypass", { ports: old.ports }],
    ["a named target", "would bypass", { ports: [first, { ...last, targetPort: "http" }] }],
    ["only its old selector", "lead to standbys", { selector: app }],
    ["another number", "would bypass", { ports: [{ name: "first", port: 3 }] }],
    ["another name", "would bypass", { ports: [{ port: 1 }] }],
    ["one label more", "would bypass", { ...old, selector: { ...primary, tier: "data" } }],
    ["other pods", "admitted", { ...old, selector: { app: "other" } }],
    ["no selector", "admitted", { ...old, selector: {} }],
    ["one port more", "admitted", { ports: [first, last, { name: "metrics", port: 3 }] }],
    ["one port fewer", "admitted", { ports: [first] }],
    ["another type", "admitted", { type: "NodePort" }],
  ])("with %s: %s", async (_what, answer, changes) => {
    for (const command of [APPLY, SERVER_SIDE, "replace -f -"]) {
      expect(await send(`${command} --dry-run=server`, changes)).toContain(answer);
    }
  });

  test("takes its old manifest only after a change by hand", async () => {
    expect(await send(`${APPLY} --force`, old)).toContain("would bypass");
    const patch = { spec: { selector: { [SERVING_LABEL]: null } } };
    await server.kubectl(["patch", "service/store", "-p", JSON.stringify(patch)]);
    expect(await send(APPLY, old)).toBe("admitted");
  });
});

describe("an operator for one namespace", () => {
  test("creates every object of a cluster and has no permissions in other namespaces", async () => {
    await install("--set", "watchNamespace=meta");
    await untilLogged(
      "the cluster-wide permissions are revoked",
      async () => !(await can("list", "nodes")),
    );
    await startOperator("meta");
    await createCluster();
    expect(await get("clusterrolebinding", "metamaster:meta:meta")).toBe("");
    expect(await can("list", "pods", "-n", "meta")).toBe(true);
    expect(await can("list", "pods", "-n", "default")).toBe(false);
    expect(await can("create", "clusterrolebindings.rbac.authorization.k8s.io")).toBe(false);
  });
});
