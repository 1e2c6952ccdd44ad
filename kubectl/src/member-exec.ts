import type { ChildProcess } from "node:child_process";
import { createInterface } from "node:readline";
import { SIDECAR_CONTAINER } from "../../crds/src/index.ts";
import type { Member } from "../../operator/src/members/member.ts";
import type { Clock } from "../../sidecar/src/base/clock.ts";
import { bucketFailure } from "../../api/src/problems.ts";
import { ATTACHED, HEARTBEAT_MS } from "../../sidecar/src/tools/cli/attached.ts";
import { exitCodes } from "./exit-codes.ts";
import { Failure } from "./failure.ts";
import { notStarted, type KubeApi } from "./kube-api.ts";
import type { Observation } from "./observe.ts";

/** Runs `metamaster` in a member's pod. The command ends with this program (cli/attached.ts). */

const ERROR_CHARACTERS_MAX = 4000;

export interface ExecDeps {
  readonly api: KubeApi;
  readonly clock: Clock;
}

/** The pod in which a command that reads the bucket disturbs least. It needs no running master. */
export function readerPod({ cluster, members }: Pick<Observation, "cluster" | "members">): string {
  const [best] = members.filter(sidecarRuns).toSorted((a, b) => rank(a) - rank(b));
  if (best !== undefined) return best.name;
  const { name, namespace = "default" } = cluster.metadata;
  throw new Failure(
    `No pod of ${name} has a running container ${SIDECAR_CONTAINER}, and this command runs there.`,
    `See \`kubectl metamaster status ${name} -n ${namespace}\`, or run \`metamaster\` on a machine that can read the bucket.`,
  );
}

function sidecarRuns({ pod, report }: Member): boolean {
  const { initContainerStatuses = [], containerStatuses = [] } = pod.status ?? {};
  return (
    report !== undefined ||
    [...initContainerStatuses, ...containerStatuses].some(
      ({ name, state }) => name === SIDECAR_CONTAINER && state?.running !== undefined,
    )
  );
}

/** Lower is better. */
function rank({ role, report, deleting }: Member): number {
  if (report === undefined) return 5;
  if (deleting) return 4;
  if (bucketFailure(report.problems) !== undefined) return 3;
  if (role === "Primary" || role === "Promoting") return 2;
  return role === "Standby" ? 0 : 1;
}

/** Shows the command's output, and returns its exit code. A slow reader slows the command. */
export async function runInPod(
  deps: ExecDeps,
  pod: string,
  args: readonly string[],
  onErrorLine: (line: string) => void,
): Promise<number> {
  return await start(deps, pod, args, { stdout: "inherit", onErrorLine }).exited;
}

/** The command's whole output, also if it fails. */
export async function outputFromPod(
  deps: ExecDeps,
  pod: string,
  args: readonly string[],
  onErrorLine: (line: string) => void,
): Promise<string> {
  const { child, exited } = start(deps, pod, args, { stdout: "pipe", onErrorLine });
  let output = "";
  child.stdout?.setEncoding("utf8").on("data", (text: string) => (output += text));
  await exited;
  return output;
}

/** The lines of the command's output. Throws its error text if it fails. */
export async function* linesFromPod(
  deps: ExecDeps,
  pod: string,
  args: readonly string[],
  signal?: AbortSignal,
): AsyncGenerator<string> {
  signal?.throwIfAborted();
  let errors = "";
  const { child, exited, stop } = start(deps, pod, args, {
    stdout: "pipe",
    onErrorLine: (line) => (errors = `${errors}${line}\n`.slice(-ERROR_CHARACTERS_MAX)),
  });
  const outcome = exited.catch((error: unknown) => error);
  signal?.addEventListener("abort", stop);
  try {
    let rest = "";
    for await (const text of child.stdout?.setEncoding("utf8") ?? []) {
      const lines = `${rest}${String(text)}`.split("\n");
      rest = lines.pop() ?? "";
      yield* lines;
    }
    const code = await outcome;
    signal?.throwIfAborted();
    if (code instanceof Error) throw code;
    if (code !== 0)
      throw new Failure(`${pod}: ${errors.trim() || `exit code ${String(code)} of ${args[0]}`}`);
  } finally {
    signal?.removeEventListener("abort", stop);
    stop();
  }
}

interface StartOptions {
  readonly stdout: "inherit" | "pipe";
  readonly onErrorLine: (line: string) => void;
}

function start(
  { api, clock }: ExecDeps,
  pod: string,
  args: readonly string[],
  { stdout, onErrorLine }: StartOptions,
): { child: ChildProcess; exited: Promise<number>; stop: () => void } {
  const exec = ["exec", "-i", pod, "-c", SIDECAR_CONTAINER, "--", "metamaster", ATTACHED, ...args];
  const child = api.spawn(exec, ["pipe", stdout, "pipe"]);
  let heartbeat = clock.after(HEARTBEAT_MS, beat);
  process.once("exit", stop);
  child.stdin?.on("error", () => undefined);
  if (child.stderr !== null)
    createInterface({ input: child.stderr }).on("line", (line) => {
      if (!line.startsWith("command terminated with exit code")) onErrorLine(line);
    });
  const exited = new Promise<number>((resolve, reject) => {
    child.once("error", (error) => reject(notStarted("kubectl", error)));
    // SIGPIPE: the reader has exited first, as `head` does.
    child.once("close", (code, signal) =>
      resolve(code ?? (signal === "SIGPIPE" ? exitCodes.ok : exitCodes.interrupted)),
    );
  }).finally(stop);
  return { child, exited, stop };

  function beat(): void {
    child.stdin?.write("\n");
    heartbeat = clock.after(HEARTBEAT_MS, beat);
  }

  function stop(): void {
    heartbeat.cancel();
    process.off("exit", stop);
    child.stdin?.destroy();
    if (child.pid !== undefined) child.kill();
  }
}
