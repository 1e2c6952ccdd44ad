/** What the scenarios of an adoption share: the user's shell, and a client that never changes. */
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { copyFile, mkdir, mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { dirname, join, resolve } from "node:path";
import { promisify } from "node:util";
import { afterAll, expect } from "@jest/globals";
import { nodeNamed } from "../../cluster/cluster.ts";
import { writeImages } from "../../cluster/image.ts";
import { signalGroup } from "../../cluster/kubectl-plugin.ts";
import type { ScenarioFunction } from "../../cluster/scenario.ts";
import { fencesOf } from "../../docs/documents.ts";
import { accessKey, secretKey } from "../../servers/server.ts";
import { newBucket } from "../../servers/stores.ts";
import { eventually } from "../../tools/wait.ts";
import { IMAGE } from "../images.ts";
import { recordMeasurement } from "../measurements.ts";
import { writeKubeTools } from "../quick-start-scripts.ts";
import { setUpTestBed, type TestBed } from "../test-bed.ts";
import { kvrocks, type PlainServer } from "./plain-servers.ts";

const GUIDE = "docs/guides/adopt.md";
const COMMAND_MS_MAX = 300_000;
/** The client writes five rows per second, and needs this many in a row to count as served. */
const ROWS_IN_A_ROW = 20;

/** Returns the guide's code block that contains `words`. Throws unless there is exactly one. */
export function blockOf(words: string): string {
  const [found, ...others] = fencesOf(GUIDE).filter(({ text }) => text.includes(words));
  if (found === undefined) throw new Error(`${GUIDE} has no block with "${words}"`);
  if (others.length > 0) throw new Error(`${GUIDE} has several blocks with "${words}"`);
  return found.text;
}

const tutorialBlock = (words: string): string => blockOf(words).trim();

/** The guide's commands for Kvrocks, in its order. */
export const tutorial = {
  install: tutorialBlock("helm install"),
  secret: tutorialBlock("create secret"),
  start: tutorialBlock("rollout status"),
  adopt: tutorialBlock("adopt statefulset/kvrocks"),
  apply: tutorialBlock("apply -f kvrocks-cluster.yaml"),
  cutover: tutorialBlock("cutover kvrocks"),
  withoutSubchart: tutorialBlock("enabled=false"),
  uninstall: tutorialBlock("helm uninstall"),
  manifests: tutorialBlock("metamaster manifests"),
  leave: tutorialBlock("leave kvrocks"),
};

interface Output {
  readonly stdout: string;
  readonly stderr: string;
}

interface Row {
  readonly key: string;
  /** The uptime of the client's machine when the row was acknowledged. */
  readonly seconds: number;
}

/** A Kubernetes cluster with the operator, which is installed as the tutorial says. */
export interface AdoptionBed {
  readonly scenario: ScenarioFunction;
  /** Runs `body` in a new namespace with the bucket's Secret, and deletes the namespace afterward. */
  readonly inNamespace: (
    namespace: string,
    body: (adoption: Adoption) => Promise<void>,
    server?: PlainServer,
  ) => Promise<void>;
}

/** The folder of a chart, and the name of an image that the nodes have. */
interface Operator {
  readonly chart: string;
  readonly image: string;
}

const THIS_OPERATOR: Operator = { chart: "charts/metamaster", image: IMAGE };

/** Returns Helm's option that selects an image. */
export function imageOption(image: string): string {
  return `--set image.repository=${image.replace(":", ",image.tag=")}`;
}

/** Gives a test file its cluster. `prepareOperator` can supply another version than this one. */
export function setUpAdoptions(prepareOperator?: (bed: TestBed) => Promise<Operator>): AdoptionBed {
  let bed: TestBed;
  let folder: string;
  const images = new Map<PlainServer, string>();

  const scenario = setUpTestBed(3, async (testBed) => {
    bed = testBed;
    folder = await mkdtemp(join(tmpdir(), "metamaster-adopt-"));
    await writeKubeTools(folder);
    const admin = await Adoption.open(bed, folder, "default", kvrocks, "");
    const { chart, image } = (await prepareOperator?.(bed)) ?? THIS_OPERATOR;
    await bed.cluster.helm(["package", chart, "-d", admin.folder]);
    const install = tutorial.install.replace(/-chart-\S+/, "-*.tgz");
    await admin.shell(`${install} ${imageOption(image)}`);
  });
  afterAll(() => rm(folder, { recursive: true, force: true }));

  async function loadImage(server: PlainServer): Promise<string> {
    const image = await server.buildImage(join(folder, `${server.name}-root`));
    await writeImages([image], join(folder, `${server.name}.tar`));
    await bed.cluster.load(join(folder, `${server.name}.tar`));
    return image.names[0] ?? "";
  }

  const inNamespace: AdoptionBed["inNamespace"] = async (namespace, body, server = kvrocks) => {
    const image = images.get(server) ?? (await loadImage(server));
    images.set(server, image);
    await bed.cluster.kubectl(["create", "namespace", namespace]);
    const adoption = await Adoption.open(bed, folder, namespace, server, image);
    await adoption.shell(tutorial.secret);
    await body(adoption);
    await adoption.shell(`kubectl delete namespace ${namespace} --wait=false`);
  };
  return { scenario, inNamespace };
}

/** One user, who adopts one StatefulSet in a namespace of their own. */
export class Adoption {
  readonly folder: string;
  readonly namespace: string;
  readonly #bed: TestBed;
  readonly #server: PlainServer;
  readonly #image: string;
  #bucketFlags: string | undefined;

  private constructor(
    bed: TestBed,
    folder: string,
    namespace: string,
    server: PlainServer,
    image: string,
  ) {
    this.#bed = bed;
    this.folder = folder;
    this.namespace = namespace;
    this.#server = server;
    this.#image = image;
  }

  /** `tools` is the folder with kubectl and helm. */
  static async open(
    bed: TestBed,
    tools: string,
    namespace: string,
    server: PlainServer,
    image: string,
  ): Promise<Adoption> {
    const adoption = new Adoption(bed, join(tools, namespace), namespace, server, image);
    await mkdir(adoption.folder);
    await copyFile(bed.cluster.kubeconfig, join(adoption.folder, "kubeconfig"));
    await adoption.shell(`kubectl config set-context --current --namespace=${namespace}`);
    return adoption;
  }

  get name(): string {
    return this.#server.name;
  }

  /** Runs commands that were written for Kvrocks. Throws with their output if one fails. */
  async shell(text: string): Promise<Output> {
    const options = { cwd: this.folder, env: this.#environment, timeout: COMMAND_MS_MAX };
    return await promisify(execFile)("sh", ["-ec", this.#script(text)], options).catch(
      (error: Error) => {
        throw new Error(`${error.message}${Reflect.get(error, "stdout")}`);
      },
    );
  }

  /** Runs one command, and signals it as soon as it has printed `line` to stderr. */
  async interrupt(text: string, line: string, signal: NodeJS.Signals): Promise<void> {
    const options = { cwd: this.folder, env: this.#environment, timeout: COMMAND_MS_MAX };
    const child = spawn("sh", ["-ec", `exec ${this.#script(text)}`], {
      ...options,
      detached: true,
    });
    let printed = "";
    child.stderr.on("data", (data) => {
      const isSent = printed.includes(line);
      printed += String(data);
      if (!isSent && printed.includes(line)) signalGroup(child, signal);
    });
    await once(child, "close");
    expect(printed).toContain(line);
  }

  /** Writes a file, whose text was written for Kvrocks, into the user's folder. */
  async write(path: string, text: string): Promise<void> {
    const file = join(this.folder, this.#server.edit(path));
    await mkdir(dirname(file), { recursive: true });
    await writeFile(file, this.#server.edit(text));
  }

  /** Runs a guide's `adopt`, always with the same prefix in our store. Returns its notes. */
  async adopt(flags = "", text = tutorial.adopt): Promise<string> {
    if (this.#bucketFlags === undefined) {
      const { url, endpoint } = await newBucket(this.#bed.store);
      this.#bucketFlags = `${url} --region us-east-1 --endpoint ${endpoint}`;
    }
    const command = text.replace(/s3:.*eu-central-1/, `${this.#bucketFlags} ${flags}`);
    return (await this.shell(command)).stderr;
  }

  /** Starts a client that writes rows to `host`, on a node that no scenario crashes. */
  async startClient(host: string): Promise<void> {
    const { createSchema, write } = this.#server;
    const loop = `until ${createSchema} >&2; do sleep 1; done
      for key in $(seq 10000); do ${write} && echo row $key $(cat /proc/uptime); sleep 0.2; done`;
    const client = {
      name: "client",
      image: this.#image,
      command: ["sh", "-c", loop],
      env: [{ name: "HOST", value: host }],
      resources: { requests: { cpu: "200m" } },
    };
    const spec = {
      nodeName: this.#clientNode,
      terminationGracePeriodSeconds: 0,
      containers: [client],
    };
    const pod = { apiVersion: "v1", kind: "Pod", metadata: { name: "client" }, spec };
    await this.#kubectl(["create", "-f", "-"], JSON.stringify(pod));
    await eventually("the client writes", async () => (await this.#rows()).length > 10);
  }

  /**
   * Runs a step, and checks that the client writes again and has lost no row. Records the longest
   * time between two of its writes, in seconds.
   */
  async served(step: string, body: () => Promise<unknown>): Promise<void> {
    const startedMs = performance.now();
    const rows = await this.#rowsAround(body);
    const seconds = Math.round((performance.now() - startedMs) / 1000);

    const all = await this.#rows();
    const read = ["exec", "client", "--", "sh", "-c", this.#server.readKeys];
    const found = new Set((await this.#kubectl(read)).split("\n"));
    expect(all.filter(({ key }) => !found.has(key))).toEqual([]);

    const gaps = rows.slice(1).map((row, at) => row.seconds - rows[at]!.seconds);
    const pauseSeconds = Number(Math.max(...gaps).toFixed(1));
    await recordMeasurement(`${this.namespace}: ${step}`, {
      seconds,
      pauseSeconds,
      rows: all.length,
    });
  }

  /** Runs a step, and checks that not one of the client's writes has failed in that time. */
  async undisturbed(body: () => Promise<unknown>): Promise<void> {
    const keys = (await this.#rowsAround(body)).map(({ key }) => Number(key));
    expect(keys).toEqual(keys.map((_, index) => keys[0]! + index));
  }

  /** Crashes the primary's node, checks that the client is served, and boots the node again. */
  async loseNode(): Promise<void> {
    const nodeOf = (pod: string): Promise<string> => this.field(`pod/${pod}`, ".spec.nodeName");
    const primary = (): Promise<string> => this.field(`mmc/${this.name}`, ".status.primary");
    if ((await nodeOf(await primary())) === this.#clientNode) {
      await this.shell("kubectl metamaster switchover kvrocks");
    }
    await this.shell("kubectl wait mmc/kvrocks --for=condition=SuccessorReady --timeout=2m");

    const node = nodeNamed(this.#bed.cluster, await nodeOf(await primary()));
    expect(node.name).not.toBe(this.#clientNode);
    await this.served("lost node", () => node.crash());
    await node.boot();
    await this.shell("kubectl wait mmc/kvrocks --for=condition=Replicating --timeout=3m");
  }

  /** Reads a field of an object, such as `.status.phase`. */
  async field(object: string, path: string): Promise<string> {
    return await this.#kubectl(["get", object, `-o=jsonpath={${path}}`]);
  }

  /** Returns the rows from the last one before `body` until the client writes steadily after it. */
  async #rowsAround(body: () => Promise<unknown>): Promise<Row[]> {
    const from = (await this.#rows()).length - 1;
    await body();
    const { length } = await this.#rows();
    // A Service that also leads to standbys would fail two writes of three.
    return await eventually(`${ROWS_IN_A_ROW} writes in a row succeed`, async () => {
      const all = await this.#rows();
      const span = Number(all.at(-1)?.key) - Number(all.at(-1 - ROWS_IN_A_ROW)?.key);
      return span === ROWS_IN_A_ROW && all.length > length + ROWS_IN_A_ROW
        ? all.slice(from)
        : undefined;
    });
  }

  async #rows(): Promise<Row[]> {
    const lines = await this.#kubectl(["logs", "client"]);
    const rows = [...lines.matchAll(/^row (\d+) (\S+) /gm)];
    return rows.map(([, key = "", seconds]) => ({ key, seconds: Number(seconds) }));
  }

  async #kubectl(args: readonly string[], input?: string): Promise<string> {
    return await this.#bed.cluster.kubectl(["-n", this.namespace, ...args], input);
  }

  get #clientNode(): string {
    return this.#bed.cluster.node(3).name;
  }

  /** The kubectl of the tests finds no plugins, so this calls the plugin by its file name. */
  #script(text: string): string {
    return this.#server.edit(text).replaceAll("kubectl metamaster", "kubectl-metamaster");
  }

  get #environment(): NodeJS.ProcessEnv {
    return {
      PATH: [dirname(this.folder), resolve("dist/bin"), process.env["PATH"]].join(":"),
      HOME: this.folder,
      KUBECONFIG: join(this.folder, "kubeconfig"),
      AWS_ACCESS_KEY_ID: accessKey,
      AWS_SECRET_ACCESS_KEY: secretKey,
    };
  }
}
