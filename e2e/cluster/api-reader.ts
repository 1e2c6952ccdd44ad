import { readFile } from "node:fs/promises";
import { Agent, request } from "node:https";
import { parse } from "yaml";

const CALL_MS_MAX = 10_000;

/** The API group and the plural of each kind. */
const KINDS = {
  clusterrolebinding: "apis/rbac.authorization.k8s.io/v1 clusterrolebindings",
  cronjob: "apis/batch/v1 cronjobs",
  event: "api/v1 events",
  lease: "apis/coordination.k8s.io/v1 leases",
  node: "api/v1 nodes",
  mmc: "apis/metamaster.io/v1alpha1 metamasterclusters",
  pod: "api/v1 pods",
  pdb: "apis/policy/v1 poddisruptionbudgets",
  pvc: "api/v1 persistentvolumeclaims",
  role: "apis/rbac.authorization.k8s.io/v1 roles",
  rolebinding: "apis/rbac.authorization.k8s.io/v1 rolebindings",
  secret: "api/v1 secrets",
  service: "api/v1 services",
  serviceaccount: "api/v1 serviceaccounts",
  statefulset: "apis/apps/v1 statefulsets",
} as const;

const CLUSTER_SCOPED: ReadonlySet<string> = new Set(["clusterrolebinding", "node"]);

export type Kind = keyof typeof KINDS;
export type Json = Record<string, unknown>;

interface Credentials {
  readonly server: string;
  readonly ca: Buffer;
  readonly cert?: Buffer | undefined;
  readonly key?: Buffer | undefined;
  readonly token?: string | undefined;
}

/** Reads objects as an administrator. Polling with kubectl would take too much CPU time. */
export class ApiReader {
  readonly #kubeconfig: string;
  readonly #agent = new Agent({ keepAlive: true, maxSockets: 4 });
  #credentials: Promise<Credentials> | undefined;

  constructor(kubeconfig: string) {
    this.#kubeconfig = kubeconfig;
  }

  /** Throws if the object does not exist. */
  async get(kind: Kind, name: string, namespace = "default"): Promise<Json> {
    const found = await this.find(kind, name, namespace);
    if (found === undefined) throw new Error(`The ${kind} ${namespace}/${name} does not exist`);
    return found;
  }

  /** Returns undefined if the object does not exist. */
  async find(kind: Kind, name: string, namespace = "default"): Promise<Json | undefined> {
    return await this.#read(`${pathOf(kind, namespace)}/${encodeURIComponent(name)}`);
  }

  /** `labels` is a label selector. */
  async list(kind: Kind, labels = "", namespace = "default"): Promise<readonly Json[]> {
    const query = labels === "" ? "" : `?labelSelector=${encodeURIComponent(labels)}`;
    const found = await this.#read(pathOf(kind, namespace) + query);
    if (found === undefined) throw new Error(`The API server has no resource for ${kind}`);
    return found["items"] as readonly Json[];
  }

  /** Returns the holder of a Lease, "" if there is none. */
  async holder(lease: string): Promise<string> {
    const { spec } = (await this.get("lease", lease)) as { spec?: { holderIdentity?: string } };
    return spec?.holderIdentity ?? "";
  }

  close(): void {
    this.#agent.destroy();
  }

  async #read(path: string): Promise<Json | undefined> {
    this.#credentials ??= credentialsOf(this.#kubeconfig);
    const credentials = await this.#credentials;
    const { code, text } = await answerOf(this.#agent, credentials, path).catch(
      (error: unknown) => {
        // The API server has restarted since the last request on this connection.
        if (error instanceof StaleConnection) return answerOf(this.#agent, credentials, path);
        throw error;
      },
    );
    if (code === 404) return undefined;
    if (code !== 200) throw new Error(`GET ${path}: ${code} ${text.slice(0, 1000)}`);
    return JSON.parse(text) as Json;
  }
}

class StaleConnection extends Error {}

function pathOf(kind: Kind, namespace: string): string {
  const [group, plural] = KINDS[kind].split(" ");
  return CLUSTER_SCOPED.has(kind)
    ? `/${group}/${plural}`
    : `/${group}/namespaces/${namespace}/${plural}`;
}

function answerOf(
  agent: Agent,
  { server, token, ca, cert, key }: Credentials,
  path: string,
): Promise<{ readonly code: number; readonly text: string }> {
  return new Promise((resolve, reject) => {
    const headers = {
      accept: "application/json",
      ...(token === undefined ? {} : { authorization: `Bearer ${token}` }),
    };
    const options = { agent, ca, cert, key, headers, timeout: CALL_MS_MAX };
    const call = request(`${server}${path}`, options, (answer) => {
      const chunks: Buffer[] = [];
      answer.on("data", (chunk: Buffer) => chunks.push(chunk));
      answer.once("error", reject);
      answer.once("end", () =>
        resolve({ code: answer.statusCode ?? 0, text: Buffer.concat(chunks).toString() }),
      );
    });
    call.once("timeout", () =>
      call.destroy(new Error(`GET ${path}: no response within ${CALL_MS_MAX / 1000} s`)),
    );
    call.once("error", (error) =>
      reject(
        call.reusedSocket && Reflect.get(error, "code") === "ECONNRESET"
          ? new StaleConnection()
          : error,
      ),
    );
    call.end();
  });
}

/** Reads the server and the credentials from a kubeconfig with one cluster and one user. */
async function credentialsOf(kubeconfig: string): Promise<Credentials> {
  const { clusters, users } = parse(await readFile(kubeconfig, "utf8")) as {
    clusters: { cluster: { server: string; "certificate-authority-data": string } }[];
    users: {
      user: { token?: string; "client-certificate-data"?: string; "client-key-data"?: string };
    }[];
  };
  const cluster = clusters[0]?.cluster;
  const user = users[0]?.user;
  if (cluster === undefined || user === undefined) {
    throw new Error(`${kubeconfig} contains no cluster or no user`);
  }
  return {
    server: cluster.server,
    ca: Buffer.from(cluster["certificate-authority-data"], "base64"),
    cert: decoded(user["client-certificate-data"]),
    key: decoded(user["client-key-data"]),
    token: user.token,
  };
}

function decoded(text: string | undefined): Buffer | undefined {
  return text === undefined ? undefined : Buffer.from(text, "base64");
}
