/**
 * Runs `metamaster` commands in a member's sidecar container, through `kubectl exec`. Kubernetes
 * doesn't stop such a command when its caller is gone. So the plugin sends heartbeats to the
 * command's stdin, and the command exits when they stop (sidecar/src/tools/cli/attached.ts).
 */
import type { ChildProcess } from "node:child_process";
import { createInterface } from "node:readline";
import { SIDECAR_CONTAINER } from "../../crds/src/index.ts";
import type { Member } from "../../operator/src/members/member.ts";
import type { Clock } from "../../sidecar/src/base/clock.ts";
import { bucketFailure } from "../../api/src/problems.ts";
import { ATTACHED, HEARTBEAT_MS } from "../../sidecar/src/tools/cli/attached.ts";
import { exitCodes } from "./exit-codes.ts";
import { Failure } from "./failure.ts";
import { spawnFailure, type KubeApi } from "./kube-api.ts";
import type { Observation } from "./observe.ts";

const ERROR_CHARACTERS_MAX = 4000;

/** What is needed to run a command in a pod. */
export interface ExecDeps {
  readonly api: KubeApi;
  readonly clock: Clock;
}

/**
 * Returns the name of the pod in which a command that reads the bucket disturbs the cluster least,
 * preferably a standby's. The master need not run there. Throws if no sidecar is running.
 */
export function readerPod({ cluster, members }: Pick<Observation, "cluster" | "members">): string {
  const [best] = members.filter(sidecarRuns).toSorted((a, b) => readerRank(a) - readerRank(b));
  if (best !== undefined) return best.name;

  const { name, namespace = "default" } = cluster.metadata;
  throw new Failure(
    `No pod of ${name} has a running container ${SIDECAR_CONTAINER}, and this command runs there.`,
    `See \`kubectl metamaster status ${name} -n ${namespace}\`, or run \`metamaster\` on a machine that can read the bucket.`,
  );
}

/** Returns whether the member has answered, or Kubernetes reports its sidecar as running. */
function sidecarRuns({ pod, report }: Member): boolean {
  const { initContainerStatuses = [], containerStatuses = [] } = pod.status ?? {};
  return (
    report !== undefined ||
    [...initContainerStatuses, ...containerStatuses].some(
      ({ name, state }) => name === SIDECAR_CONTAINER && state?.running !== undefined,
    )
  );
}

/** Rates a member as a place to read the bucket, from 0 (a healthy standby) to 5 (no answer). */
function readerRank({ role, report, deleting }: Member): number {
  if (report === undefined) return 5;
  if (deleting) return 4;
  if (bucketFailure(report.problems) !== undefined) return 3;
  if (role === "Primary" || role === "Promoting") return 2;
  return role === "Standby" ? 0 : 1;
}

/**
 * Runs `metamaster` with `args` in a pod, and returns its exit code. Its stdout goes directly to
 * ours, so a slow reader slows the command. Each line of its stderr goes to `onErrorLine`.
 */
export async function runInPod(
  deps: ExecDeps,
  pod: string,
  args: readonly string[],
  onErrorLine: (line: string) => void,
): Promise<number> {
  return await startInPod(deps, pod, args, { stdout: "inherit", onErrorLine }).exited;
}

/**
 * Runs `metamaster` with `args` in a pod, and returns its whole stdout, even if the command fails.
 * Each line of its stderr goes to `onErrorLine`.
 */
export async function outputFromPod(
  deps: ExecDeps,
  pod: string,
  args: readonly string[],
  onErrorLine: (line: string) => void,
): Promise<string> {
  const { child, exited } = startInPod(deps, pod, args, { stdout: "pipe", onErrorLine });
  let output = "";
  child.stdout?.setEncoding("utf8").on("data", (text: string) => {
    output += text;
  });
  await exited;
  return output;
}

/**
 * Runs `metamaster` with `args` in a pod, and yields the lines of its stdout, except a last one
 * without a newline. If the command fails, throws a `Failure` with the end of its stderr. Aborting
 * `signal` or leaving the loop stops the command.
 */
export async function* linesFromPod(
  deps: ExecDeps,
  pod: string,
  args: readonly string[],
  signal?: AbortSignal,
): AsyncGenerator<string> {
  signal?.throwIfAborted();
  let errors = "";
  const { child, exited, stop } = startInPod(deps, pod, args, {
    stdout: "pipe",
    onErrorLine: (line) => {
      errors = `${errors}${line}\n`.slice(-ERROR_CHARACTERS_MAX);
    },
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
    if (code !== 0) {
      const reason = errors.trim() || `exit code ${String(code)} of ${args[0]}`;
      throw new Failure(`${pod}: ${reason}`);
    }
  } finally {
    signal?.removeEventListener("abort", stop);
    stop();
  }
}

interface StartOptions {
  readonly stdout: "inherit" | "pipe";
  readonly onErrorLine: (line: string) => void;
}

/**
 * Spawns `kubectl exec` to run `metamaster` in a pod, and sends it heartbeats. In the result,
 * `exited` resolves with the exit code, and `stop` kills kubectl. `stop` also runs when this
 * process exits.
 */
function startInPod(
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
  if (child.stderr !== null) {
    createInterface({ input: child.stderr }).on("line", (line) => {
      if (!line.startsWith("command terminated with exit code")) onErrorLine(line);
    });
  }

  const exited = new Promise<number>((resolve, reject) => {
    child.once("error", (error) => reject(spawnFailure("kubectl", error)));
    // SIGPIPE is not a failure. It means that the reader has exited first, as `head` does.
    child.once("close", (code, signal) =>
      resolve(code ?? (signal === "SIGPIPE" ? exitCodes.ok : exitCodes.interrupted)),
    );
  }).finally(stop);
  return { child, exited, stop };

  /** Writes a heartbeat to the command's stdin, and schedules the next one. */
  function beat(): void {
    child.stdin?.write("\n");
    heartbeat = clock.after(HEARTBEAT_MS, beat);
  }

  /** Stops the heartbeats, closes the command's stdin and kills kubectl. */
  function stop(): void {
    heartbeat.cancel();
    process.off("exit", stop);
    child.stdin?.destroy();
    if (child.pid !== undefined) child.kill();
  }
}
