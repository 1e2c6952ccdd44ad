import { mkdirSync, writeFileSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { join } from "node:path";
import type { ApiServer } from "../cluster/api-server.ts";
import { MemberProcess } from "./member-process.ts";
import { until } from "../tools/wait.ts";

export type Rule = Readonly<Record<"apiGroups" | "resources" | "verbs", readonly string[]>> & {
  readonly resourceNames?: readonly string[];
};

/**
 * Members that run as processes next to a real API server. Each has a Pod object that no kubelet
 * runs. All use one service account.
 */
export class PodObjects {
  readonly server: ApiServer;
  readonly #token: string;
  readonly #namespace: string;

  private constructor(server: ApiServer, token: string, namespace: string) {
    this.#namespace = namespace;
    this.server = server;
    this.#token = token;
  }

  static async create(
    server: ApiServer,
    rules: readonly Rule[],
    namespace = "default",
  ): Promise<PodObjects> {
    const kubeconfig = await readFile(await server.kubeconfigOf(namespace, "member"), "utf8");
    const pods = new PodObjects(
      server,
      /token"?: "?([^"\s]+)/.exec(kubeconfig)?.[1] ?? "",
      namespace,
    );
    await pods.allow(rules);
    await server.kubectl([
      "create",
      "rolebinding",
      "member",
      "--role=member",
      `--serviceaccount=${namespace}:member`,
      `--namespace=${namespace}`,
    ]);
    return pods;
  }

  /** Replaces the permissions of the members. */
  async allow(rules: readonly Rule[]): Promise<void> {
    const metadata = { name: "member", namespace: this.#namespace };
    const role = { apiVersion: "rbac.authorization.k8s.io/v1", kind: "Role", metadata, rules };
    await this.server.kubectl(["apply", "-f", "-"], JSON.stringify(role));
  }

  /** Returns the UID of the new pod. */
  async create(name: string): Promise<string> {
    const metadata = {
      name,
      namespace: this.#namespace,
      labels: { "metamaster.io/cluster": "test" },
    };
    const pod = {
      apiVersion: "v1",
      kind: "Pod",
      metadata,
      spec: { containers: [{ name: "master", image: "x" }] },
    };
    await this.server.kubectl(["apply", "-f", "-"], JSON.stringify(pod));
    return await this.uidOf(name);
  }

  /** Creates a pod and a member whose environment is that of the pod. */
  async member(root: string, name: string, lease: string): Promise<MemberProcess> {
    const uid = await this.create(name);
    const serviceAccount = join(root, `${name}-account`);
    mkdirSync(serviceAccount);
    writeFileSync(join(serviceAccount, "token"), this.#token);
    writeFileSync(join(serviceAccount, "ca.crt"), this.server.ca);
    writeFileSync(join(serviceAccount, "namespace"), this.#namespace);
    const { hostname, port } = new URL(this.server.url);
    const environment = {
      KUBERNETES_SERVICE_HOST: hostname,
      KUBERNETES_SERVICE_PORT: port,
      METAMASTER_ELECTION_TYPE: "Lease",
      METAMASTER_ELECTION_POD_UID: uid,
      METAMASTER_ELECTION_SERVICE_ACCOUNT: serviceAccount,
    };
    return new MemberProcess({ name, root, lease, environment });
  }

  /** Returns an empty string if the pod does not exist. */
  async uidOf(pod: string): Promise<string> {
    return await this.server.kubectl([
      "get",
      "pod",
      pod,
      `--namespace=${this.#namespace}`,
      "--ignore-not-found",
      "-o",
      "jsonpath={.metadata.uid}",
    ]);
  }

  async annotations(pod: string): Promise<Readonly<Record<string, string>>> {
    const text = await this.server.kubectl([
      "get",
      "pod",
      pod,
      "-n",
      this.#namespace,
      "-o",
      "json",
    ]);
    const { metadata } = JSON.parse(text) as { metadata: { annotations?: Record<string, string> } };
    return metadata.annotations ?? {};
  }

  async untilDeleted(pod: string, uid: string, details: () => string): Promise<void> {
    await until(`pod ${pod} is deleted`, async () => (await this.uidOf(pod)) !== uid, { details });
  }

  async clear(): Promise<void> {
    await this.server.kubectl([
      "delete",
      "pods,leases",
      "-n",
      this.#namespace,
      "--all",
      "--force",
      "--grace-period=0",
    ]);
  }
}
