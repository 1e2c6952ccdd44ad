import { spawn } from "node:child_process";
import { extname, join } from "node:path";
import { MetaMasterError } from "../../base/errors.ts";
import type { HealthCheck } from "../../member/health.ts";
import type { Layout } from "../../replica/disk/files/layout.ts";
import { machineAddresses } from "./private-root.ts";

const PROGRAM = join(import.meta.dirname, `drill-main${extname(import.meta.filename)}`);

/** Which master a drill runs, on which copy of the data, and how it is checked. */
export interface DrillConfig {
  readonly command: readonly [string, ...string[]];
  readonly member: string;
  readonly cluster: string;
  /** The master finds `copy` at this path. */
  readonly dataDirectory: string;
  readonly copy: string;
  /** An empty directory, in which the drill builds its private root file system. */
  readonly stage: string;
  /** The directories of the copy's databases, relative to the data directory. */
  readonly databases: readonly string[];
  readonly layout: Omit<Layout, "dataDirectory">;
  readonly health: HealthCheck;
  /** A shell command that runs once the master is healthy. */
  readonly check?: string | undefined;
  readonly healthTimeoutMs: number;
  readonly startupTimeoutMs: number;
}

/** The message to drill-main.ts. It adds the machine's IP addresses, which are hidden there. */
export interface DrillRequest extends DrillConfig {
  readonly addresses: readonly string[];
}

export interface DrillResult {
  /** Why the master failed. Undefined if it was healthy with a database of the copy open. */
  readonly failure?: string | undefined;
  /** How the user's check has failed while the master was serving. */
  readonly checkFailure?: string | undefined;
  /** The databases whose `LOCK` the master held. */
  readonly opened: readonly string[];
  /** The last answer of the health check. */
  readonly health: string;
  /** How long the master took to serve, or to fail. */
  readonly seconds: number;
  readonly writtenOutside: readonly string[];
  /** Files and directories of the machine that the master could not see. */
  readonly hidden: readonly string[];
}

/** The message from drill-main.ts: the result, or why it could not isolate the master. */
export type DrillAnswer = { readonly result: DrillResult } | { readonly refusal: string };

/**
 * Runs the master on the copy, in namespaces where the real data directory, ports and processes
 * don't exist. Throws `IsolationUnavailable` instead of running it without them. All its processes
 * have ended when this settles.
 */
export async function runDrill(config: DrillConfig, signal: AbortSignal): Promise<DrillResult> {
  signal.throwIfAborted();
  const user = process.getuid?.() === 0 ? [] : ["--map-current-user", "--keep-caps"];
  const namespaces = [
    "--mount",
    "--net",
    "--ipc",
    "--uts",
    "--pid",
    "--kill-child",
    "--mount-proc",
  ];
  const child = spawn("unshare", [...user, ...namespaces, process.execPath, PROGRAM], {
    detached: true,
    stdio: ["ignore", "inherit", "inherit", "ipc"],
  });

  let answer: DrillAnswer | undefined;
  child.on("message", (message) => {
    // oxlint-disable-next-line typescript/no-unsafe-type-assertion -- drill-main.ts sends it
    answer = message as DrillAnswer;
  });

  const request: DrillRequest = { ...config, addresses: machineAddresses() };
  const stop = (): void => {
    if (child.connected) child.send("stop", () => undefined);
  };
  child.once("spawn", () => child.send(request, () => undefined));
  signal.addEventListener("abort", stop, { once: true });

  const end = await new Promise<string>((resolve) => {
    child.once("error", (error) => resolve(error.message));
    child.once("close", (code) => resolve(`unshare exited with code ${code}`));
  });
  signal.removeEventListener("abort", stop);
  signal.throwIfAborted();

  if (answer !== undefined && "result" in answer) return answer.result;
  throw new MetaMasterError(
    "IsolationUnavailable",
    `Can't isolate the master from this machine: ${answer?.refusal ?? end}.`,
  );
}
