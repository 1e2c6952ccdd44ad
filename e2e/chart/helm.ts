import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { parseAllDocuments } from "yaml";
import { runKubeCommand } from "../cluster/kube-command.ts";
import { buildPrograms, sourceFolder } from "../cluster/programs.ts";

/** The repository. This module may run from `dist`, which does not contain the chart. */
export const root = dirname(dirname(sourceFolder()));
export const chart = join(root, "charts/metamaster");
/** Helm's default version is set only in its official builds. */
const KUBERNETES = "1.34.0";

export interface Manifest {
  readonly apiVersion: string;
  readonly kind: string;
  readonly metadata: {
    readonly name: string;
    readonly namespace?: string;
    readonly labels?: Record<string, string>;
    readonly annotations?: Record<string, string>;
  };
  readonly [field: string]: unknown;
}

/** Runs helm with a temporary home folder. */
export class Helm {
  readonly #program: string;
  readonly #home: string;

  private constructor(program: string, home: string) {
    this.#program = program;
    this.#home = home;
  }

  static async open(version: 3 | 4 = 3): Promise<Helm> {
    const program = version === 3 ? "helm" : "helm4";
    const paths = await buildPrograms([program], (line) => console.log(line));
    return new Helm(paths[program], await mkdtemp(join(tmpdir(), "metamaster-helm-")));
  }

  async close(): Promise<void> {
    await rm(this.#home, { recursive: true, force: true });
  }

  /** Returns the standard output. Throws if the command fails. */
  async run(args: readonly string[], kubeconfig = "/dev/null", stdin = ""): Promise<string> {
    const home = [
      `HELM_CACHE_HOME=${this.#home}`,
      `HELM_CONFIG_HOME=${this.#home}`,
      `HELM_DATA_HOME=${this.#home}`,
      this.#program,
    ];
    return runKubeCommand(["env", ...home], kubeconfig, args, stdin);
  }

  /** Renders the chart for the namespace `metamaster-system`. */
  async template(
    values: Readonly<Record<string, unknown>> = {},
    release = "metamaster",
    source = chart,
  ): Promise<string> {
    const args = [
      "template",
      release,
      source,
      "-n",
      "metamaster-system",
      "--kube-version",
      KUBERNETES,
      "-f",
      "-",
    ];
    return this.run(args, undefined, JSON.stringify(values));
  }

  async manifests(
    values: Readonly<Record<string, unknown>> = {},
    release = "metamaster",
    source = chart,
  ): Promise<Manifest[]> {
    return manifestsOf(await this.template(values, release, source));
  }
}

function manifestsOf(text: string): Manifest[] {
  return parseAllDocuments(text).flatMap((document) => {
    if (document.errors.length > 0) throw new Error(`Invalid YAML: ${document.errors[0]?.message}`);
    const manifest = document.toJS() as Manifest | null;
    return manifest === null ? [] : [manifest];
  });
}
