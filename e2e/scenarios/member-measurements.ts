import type { MetaCluster } from "./meta-cluster.ts";

export interface NewMember {
  readonly name: string;
  /** From the creation of the pod, rounded to seconds, to the start of the sidecar. */
  readonly podStartMs: number;
  /** From the start of the sidecar until the member is a standby. */
  readonly readyMs: number;
  /** The part of `readyMs` that the restore from the bucket took. */
  readonly restoreMs: number;
  /** How the member got its data, for example `restored`. */
  readonly disk: string;
}

/** Reads from the status of a new member how it became a standby. */
export async function measureNewMember(meta: MetaCluster, name: string): Promise<NewMember> {
  const { started, roleHistory: history } = await meta.memberStatus(name);
  const created = await meta.cluster.kubectl([
    "get",
    "pod",
    name,
    "-o",
    "jsonpath={.metadata.creationTimestamp}",
  ]);
  const at = history.findIndex(({ role }) => role === "Standby");
  const before = history[at - 1];
  const standby = history[at];
  if (standby === undefined || before?.role !== "Syncing") {
    throw new Error(`${name} was never a standby: ${JSON.stringify(history)}`);
  }
  const [, disk = ""] =
    /^the disk is (.+) (?:at slot|before the first entry)/.exec(standby.reason) ?? [];
  const startedMs = Date.parse(started);
  return {
    name,
    podStartMs: startedMs - Date.parse(created),
    readyMs: Date.parse(standby.since) - startedMs,
    restoreMs: Date.parse(standby.since) - Date.parse(before.since),
    disk,
  };
}

/**
 * Adds the resident memory of the sidecar and the anonymous memory of the watchdog. The rest of the
 * watchdog's memory is shared with the sidecar.
 */
const PROGRAM = `
const { readdirSync, readFileSync } = require("node:fs");
const kib = (pid, field) => Number(new RegExp(field + ":\\\\s+(\\\\d+) kB").exec(readFileSync("/proc/" + pid + "/status", "utf8"))?.[1] ?? 0);
let sum = 0;
for (const pid of readdirSync("/proc").filter((name) => /^\\d+$/.test(name))) {
  try {
    const line = readFileSync("/proc/" + pid + "/cmdline", "utf8").replaceAll("\\0", " ");
    if (line.includes("metamaster.js watchdog")) sum += kib(pid, "RssAnon");
    else if (line.includes("metamaster.js sidecar")) sum += kib(pid, "VmRSS");
  } catch {}
}
console.log(Math.round(sum * 1024 / 1e6));`;

/** Returns the memory of the sidecar and the watchdog of a pod in MB. */
export async function sidecarMegabytes(meta: MetaCluster, pod: string): Promise<number> {
  const megabytes = await meta.cluster.kubectl([
    "exec",
    pod,
    "-c",
    "metamaster",
    "--",
    "/bin/node",
    "-e",
    PROGRAM,
  ]);
  return Number(megabytes);
}
