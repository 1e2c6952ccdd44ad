import type { Cluster } from "../cluster/cluster.ts";

/** A part of the command line of each process. */
const COMMAND_LINES = {
  master: "kv-master/src",
  watchdog: "metamaster.js watchdog",
  sidecar: "metamaster.js sidecar",
} as const;

type ProcessKind = keyof typeof COMMAND_LINES;

/** Kills processes of a pod at the same time. */
export async function killProcesses(
  cluster: Cluster,
  pod: string,
  ...kinds: readonly ProcessKind[]
): Promise<void> {
  await signalProcesses(cluster, pod, "SIGKILL", ...kinds);
}

/** Runs in the sidecar's container, which sees all processes of the pod and has only Node.js. */
export async function signalProcesses(
  cluster: Cluster,
  pod: string,
  signal: NodeJS.Signals,
  ...kinds: readonly ProcessKind[]
): Promise<void> {
  const program = `
    const { readdirSync, readFileSync } = require("node:fs");
    const lines = ${JSON.stringify(kinds.map((kind) => COMMAND_LINES[kind]))};
    const pids = readdirSync("/proc").filter((name) => /^[0-9]+$/.test(name) && Number(name) !== process.pid);
    const found = pids.filter((pid) => {
      try {
        const line = readFileSync("/proc/" + pid + "/cmdline", "utf8").replaceAll("\\0", " ");
        return lines.some((each) => line.includes(each));
      } catch {
        return false;
      }
    });
    for (const pid of found) process.kill(Number(pid), "${signal}");`;
  // The command fails if it kills its own container.
  await cluster
    .kubectl(["exec", pod, "-c", "metamaster", "--", "/bin/node", "-e", program])
    .catch(() => "");
}
