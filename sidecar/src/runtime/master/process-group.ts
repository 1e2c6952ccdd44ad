import { readdirSync } from "node:fs";
import { readProcFile } from "../../base/system/proc-file.ts";

export function isSystemError(error: unknown, code: string): boolean {
  return typeof error === "object" && error !== null && "code" in error && error.code === code;
}

export interface ProcessStat {
  readonly state: string;
  readonly parent: number;
  readonly group: number;
  /** Its first thread has begun to exit. */
  readonly isExiting: boolean;
  /** Clock ticks since boot. */
  readonly startTime: number;
}

const PF_EXITING = 0x4;

/**
 * Parses /proc/<pid>/stat (proc(5)). The name in parentheses may contain spaces and parentheses, so
 * the fields are counted from the last one.
 */
export function parseStat(text: string): ProcessStat | undefined {
  const fields = text.slice(text.lastIndexOf(")") + 2).split(" ");
  const { 0: state, 1: parent, 2: group, 6: flags, 19: startTime } = fields;
  if (state === undefined || group === undefined) return undefined;
  return {
    state,
    parent: Number(parent),
    group: Number(group),
    isExiting: (Number(flags) & PF_EXITING) !== 0,
    startTime: Number(startTime),
  };
}

/** Processes of the group that still run. A zombie counts only if one of its threads runs. */
export function livingMembers(group: number, proc = "/proc"): number[] {
  const living: number[] = [];
  for (const name of readdirSync(proc)) {
    if (!/^[0-9]+$/.test(name)) continue;
    const stat = statOf(`${proc}/${name}/stat`);
    if (stat?.group !== group) continue;
    if (isLiving(stat.state, `${proc}/${name}/task`)) living.push(Number(name));
  }
  return living;
}

/** Undefined if the process has ended. */
export function groupOf(pid: number): number | undefined {
  return statOf(`/proc/${pid}/stat`)?.group;
}

/** `tasks`: the process's folder of threads. */
export function isLiving(state: string, tasks: string): boolean {
  return !isDead(state) || hasLivingThread(tasks);
}

function hasLivingThread(tasks: string): boolean {
  try {
    return readdirSync(tasks).some((task) => {
      const stat = statOf(`${tasks}/${task}/stat`);
      return stat !== undefined && !isDead(stat.state);
    });
  } catch {
    // It has ended.
    return false;
  }
}

function statOf(path: string): ProcessStat | undefined {
  try {
    return parseStat(readProcFile(path));
  } catch {
    // It has ended.
    return undefined;
  }
}

function isDead(state: string): boolean {
  return state === "Z" || state === "X";
}

/**
 * Was this process started as the member's master, or by it? Also true for one that has outlived
 * its sidecar, unless `url` is given and was another. False if its environment can't be read.
 */
export function isMasterOf(
  { member, cluster }: { readonly member: string; readonly cluster: string },
  pid: number,
  url?: string,
): boolean {
  try {
    const environment = `\0${readProcFile(`/proc/${pid}/environ`)}`;
    // A user may set the first two for the command line.
    return [
      `\0METAMASTER_MEMBER=${member}\0`,
      `\0METAMASTER_CLUSTER=${cluster}\0`,
      "\0METAMASTER_EPOCH=",
      ...(url === undefined ? [] : [`\0METAMASTER_URL=${url}\0`]),
    ].every((variable) => environment.includes(variable));
  } catch {
    // It has ended, or belongs to another user.
    return false;
  }
}
