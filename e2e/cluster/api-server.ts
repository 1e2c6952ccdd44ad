import { generateKeyPairSync, randomBytes } from "node:crypto";
import { mkdir, mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { request } from "node:https";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { freePort } from "../tools/free-port.ts";
import { GuardedProcess } from "../servers/guarded-process.ts";
import { ApiReader } from "./api-reader.ts";
import { runKubeCommand } from "./kube-command.ts";
import { etcdFlags, flags } from "./flags.ts";
import { writeKubeconfig } from "./kubeconfig.ts";
import { buildPrograms } from "./programs.ts";

const READY_MS_MAX = 120_000;
const ATTEMPTS = 3;

/** An etcd and a kube-apiserver on loopback, without controllers and nodes. See README.md. */
export class ApiServer {
  readonly url: string;
  /** The kubeconfig of an administrator. */
  readonly kubeconfig: string;
  readonly token: string;
  /** Use it instead of `kubectl` for polling. */
  readonly api: ApiReader;
  readonly #kube: string;
  readonly #folder: string;
  readonly #etcd: GuardedProcess;
  readonly #command: readonly string[];
  #process: GuardedProcess;
  #ca = "";

  private constructor(start: Started, kube: string) {
    this.url = start.url;
    this.token = start.token;
    this.kubeconfig = join(start.folder, "admin.conf");
    this.api = new ApiReader(this.kubeconfig);
    this.#kube = kube;
    this.#folder = start.folder;
    this.#etcd = start.etcd;
    this.#command = start.command;
    this.#process = start.apiServer;
  }

  static async start(): Promise<ApiServer> {
    const { kube } = await buildPrograms(["kube"], (line) => console.log(line));
    for (let attempt = 1; ; attempt++) {
      const started = await launch(kube);
      const server = new ApiServer(started, kube);
      try {
        await server.#ready();
        return server;
      } catch (error) {
        await server.stop();
        // Another process may have taken one of the ports.
        if (attempt === ATTEMPTS) throw error;
      }
    }
  }

  /** The CA of the server's certificate, in PEM. */
  get ca(): string {
    return this.#ca;
  }

  /** Runs kubectl as an administrator. Returns its standard output and throws if it fails. */
  async kubectl(args: readonly string[], stdin = ""): Promise<string> {
    return runKubeCommand([this.#kube, "kubectl"], this.kubeconfig, args, stdin);
  }

  /** Returns the path of a kubeconfig for a service account. Creates the account if necessary. */
  async kubeconfigOf(namespace: string, serviceAccount: string): Promise<string> {
    const manifest = {
      apiVersion: "v1",
      kind: "ServiceAccount",
      metadata: { namespace, name: serviceAccount },
    };
    await this.kubectl(["apply", "-f", "-"], JSON.stringify(manifest));
    const token = await this.kubectl([
      "create",
      "token",
      "-n",
      namespace,
      serviceAccount,
      "--duration=24h",
    ]);
    const path = join(this.#folder, `${namespace}.${serviceAccount}.conf`);
    await writeKubeconfig(path, { server: this.url, ca: this.#ca, token: token.trim(), namespace });
    return path;
  }

  /** Kills the API server. etcd keeps running. */
  async crash(): Promise<void> {
    await this.#process.stop("keep");
  }

  /** Restarts a killed API server at the same address. */
  async boot(): Promise<void> {
    this.#process = await GuardedProcess.start(this.#command, {}, join(this.#folder, "run"));
    await this.#ready();
  }

  /** Connections stay open, but requests get no response until `thaw`. */
  freeze(): void {
    process.kill(this.#process.pid, "SIGSTOP");
  }

  thaw(): void {
    process.kill(this.#process.pid, "SIGCONT");
  }

  async stop(): Promise<void> {
    this.api.close();
    await this.#process.stop("remove");
    await this.#etcd.stop("remove");
    await rm(this.#folder, { recursive: true, force: true });
  }

  async #ready(): Promise<void> {
    const deadline = performance.now() + READY_MS_MAX;
    let last = "no response";
    while (this.#process.running && this.#etcd.running && performance.now() < deadline) {
      try {
        // The first start creates the certificate.
        this.#ca = await readFile(join(this.#folder, "run", "apiserver.crt"), "utf8");
        last = await status(`${this.url}/readyz`, this.#ca, this.token);
        if (last === "200") {
          await writeKubeconfig(this.kubeconfig, {
            server: this.url,
            ca: this.#ca,
            token: this.token,
          });
          return;
        }
      } catch (error) {
        last = error instanceof Error ? error.message : String(error);
      }
      await sleep(50);
    }
    const output = `kube-apiserver:\n${this.#process.output}\netcd:\n${this.#etcd.output}`;
    throw new Error(
      `The API server at ${this.url} is not ready (${last}). The last output:\n${output}`,
    );
  }
}

/** Builds the programs if necessary, which takes minutes. The server ends with this process. */
export async function startApiServer(): Promise<ApiServer> {
  return ApiServer.start();
}

interface Started {
  readonly folder: string;
  readonly url: string;
  readonly token: string;
  readonly etcd: GuardedProcess;
  readonly apiServer: GuardedProcess;
  readonly command: readonly string[];
}

async function launch(kube: string): Promise<Started> {
  const folder = await mkdtemp(join(tmpdir(), "metamaster-apiserver-"));
  const etcdPort = await freePort();
  const peerPort = await freePort();
  const port = await freePort();
  const client = `http://127.0.0.1:${etcdPort}`;
  const peer = `http://127.0.0.1:${peerPort}`;
  const etcdCommand = [kube, "etcd", ...etcdFlags(join(folder, "etcd"), client, peer)];
  const token = randomBytes(16).toString("hex");
  await mkdir(join(folder, "run"));
  await writeFile(join(folder, "tokens.csv"), `${token},admin,admin,"system:masters"\n`, {
    mode: 0o600,
  });
  const keys = generateKeyPairSync("ec", { namedCurve: "P-256" });
  const key = join(folder, "service-accounts.key");
  await writeFile(key, keys.privateKey.export({ type: "sec1", format: "pem" }), { mode: 0o600 });
  const command = [
    kube,
    "kube-apiserver",
    ...flags({
      "etcd-servers": client,
      "secure-port": port,
      "bind-address": "127.0.0.1",
      "advertise-address": "127.0.0.1",
      "endpoint-reconciler-type": "none",
      "service-cluster-ip-range": "10.0.0.0/16",
      "cert-dir": join(folder, "run"),
      "authorization-mode": "RBAC",
      "allow-privileged": true,
      "token-auth-file": join(folder, "tokens.csv"),
      // This plugin needs default service accounts, which no controller creates here.
      "disable-admission-plugins": "ServiceAccount",
      "service-account-issuer": "https://kubernetes.default.svc",
      "service-account-key-file": key,
      "service-account-signing-key-file": key,
    }),
  ];
  // If this process dies, the guards remove the two folders. The second one is below the first.
  const etcd = await GuardedProcess.start(etcdCommand, {}, folder);
  const apiServer = await GuardedProcess.start(command, {}, join(folder, "run"));
  return { folder, url: `https://127.0.0.1:${port}`, token, etcd, apiServer, command };
}

/** Returns the HTTP status code. */
function status(url: string, ca: string, token: string): Promise<string> {
  return new Promise((resolve, reject) => {
    const headers = { authorization: `Bearer ${token}` };
    const call = request(url, { ca, headers, agent: false, timeout: 5_000 }, (answer) => {
      answer.resume();
      answer.once("error", reject);
      answer.once("end", () => resolve(String(answer.statusCode)));
    });
    call.once("timeout", () => call.destroy(new Error(`${url}: no response within 5 s`)));
    call.once("error", reject);
    call.end();
  });
}
