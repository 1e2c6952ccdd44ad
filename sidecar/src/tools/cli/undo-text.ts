import type { NextMaster } from "../../replica/undo/undo-watch.ts";
import type { Moment } from "./option-parsers.ts";

/** What `restore --in-place` would do. The kubectl plugin reads it as JSON, and uses these texts. */
export interface UndoPlan {
  readonly cluster: string;
  readonly slot: number;
  /** Of that slot, ISO 8601. */
  readonly time?: string | undefined;
  readonly age?: string | undefined;
  readonly lastSlot: number;
  /** For the request: the current epoch, or the next one if no member leads. */
  readonly epoch: number;
  readonly primary?: string | undefined;
  readonly databases: readonly string[];
  /** They did not exist at that slot. */
  readonly removedDatabases: readonly string[];
  /** `retention.window`; undefined if it is 0. */
  readonly window?: string | undefined;
}

export function planText(plan: UndoPlan): string {
  const { cluster, slot, time, age, lastSlot, databases, removedDatabases } = plan;
  const when = time === undefined ? "" : `, ${time} (${age} ago)`;
  return [
    `This returns ${cluster} to slot ${slot}${when}, and undoes all later writes. The log is at slot ${lastSlot}.`,
    `  Goes back: ${named(databases)}, and all extra files.`,
    ...(removedDatabases.length === 0
      ? []
      : [`  Is removed: ${named(removedDatabases)}, created after that slot.`]),
    "  Doesn't go back: clients, caches and data nodes. They keep what they have seen since.",
    "  The master restarts, as in a switchover.",
  ].join("\n");
}

/** A duration would mean a later slot by the time that the user has read the plan. */
export function confirmText({ slot }: UndoPlan, time: Moment | undefined): string {
  const isDuration = time !== undefined && "agoMs" in time;
  const how = isDuration ? `Replace --time with --slot ${slot} --yes` : "Add --yes";
  return `Nothing was changed. ${how} to restore.`;
}

function named(databases: readonly string[]): string {
  const more = databases.length > 10 ? ` and ${databases.length - 10} more` : "";
  return `the database${databases.length === 1 ? "" : "s"} ${databases.slice(0, 10).join(", ")}${more}`;
}

export function masterText(next: NextMaster | undefined): string {
  if (next === undefined) return "No master serves yet. Check the status.";
  const { primary, master, reason } = next;
  return {
    Healthy: `${primary} is primary, and its master has passed the health check.`,
    Running: `${primary} is primary, and the process of its master runs.`,
    Serving: `${primary} is primary.`,
    Unknown: `${primary} is taking over. Check in the status that its master serves.`,
    Failed: `But the master has failed on ${primary}: ${reason}`,
  }[master];
}

export function takeBackText(command: string, { window }: UndoPlan, replaced: number): string {
  const when = window === undefined ? "until the next snapshots replace it" : `within ${window}`;
  return `To take it back ${when}: ${command} --slot ${replaced} --yes`;
}
