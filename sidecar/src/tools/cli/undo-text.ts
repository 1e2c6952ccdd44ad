import { GOING_BACK_WARNING } from "../../../../api/src/going-back.ts";
import type { UndoneTo } from "../../log/format/entry.ts";
import { targetText } from "../../log/format/undos.ts";
import type { LaterWrites } from "../changes/write-counts.ts";
import type { NextMaster } from "../../replica/undo/undo-watch.ts";
import type { Moment } from "./option-parsers.ts";
import { counted } from "../../runtime/config/units.ts";

/** What `restore --in-place` would do. The kubectl plugin reads it as JSON, and uses these texts. */
export interface UndoPlan extends UndoneTo {
  readonly cluster: string;
  /** The time of the target, ISO 8601. */
  readonly time?: string | undefined;
  readonly age?: string | undefined;
  readonly lastSlot: number;
  /** For the request: the current epoch, or the next one if no member leads. */
  readonly epoch: number;
  readonly primary?: string | undefined;
  readonly databases: readonly string[];
  /** The target does not have them. */
  readonly removedDatabases: readonly string[];
  /** `retention.window`; undefined if it is 0. */
  readonly window?: string | undefined;
  /** Not with --yes, where the count would delay the undo. */
  readonly discarded?: LaterWrites;
}

/** Tells the user before an undo what goes back, and what doesn't. */
export function planText(plan: UndoPlan): string {
  const { cluster, backup, time, age, lastSlot, databases, removedDatabases, discarded } = plan;
  const isNamedByTime = backup !== undefined && backup.name === undefined;
  const when = time === undefined ? "" : `${isNamedByTime ? "" : `, ${time}`} (${age} ago)`;
  return [
    `This returns the cluster ${cluster} to ${targetText(plan)}${when}, and undoes all later writes. The log is at slot ${lastSlot}.`,
    ...(discarded === undefined ? [] : discardedLines(discarded)),
    `  Goes back: ${named(databases)}, and all extra files.`,
    ...(removedDatabases.length === 0
      ? []
      : [`  Is removed: ${named(removedDatabases)}, created since then.`]),
    "  Doesn't go back: clients, caches and data nodes. They keep what they have seen since.",
    "  The master restarts, as in a switchover.",
  ].join("\n");
}

function discardedLines(writes: LaterWrites): string[] {
  const { puts, deletes, ranges, gaps, isLate, hasUndo, stopped } = writes;
  const isExact = gaps === 0 && !isLate && stopped === undefined;
  const ofRanges = ranges === 0 ? "" : `, and ${counted(ranges, "range deletion")} of any size`;
  const notes = [
    isLate && "The log doesn't go back to the target, so earlier writes are not counted.",
    stopped &&
      `The count has stopped before the end of the log${stopped.error === undefined ? ", which is long." : `: ${stopped.error}`}`,
    gaps > 0 && "Changes that were in no WAL are not counted.",
    hasUndo && "An earlier undo has already discarded some of them.",
  ];
  return [
    `  Discards: ${isExact ? "" : "at least "}${counted(puts, "put")} and ${counted(deletes, "delete")}${ofRanges}.`,
    ...notes.flatMap((note) => (typeof note === "string" ? [`    ${note}`] : [])),
  ];
}

/**
 * Warns the user, and says how to confirm exactly the undo that the plan has shown. A duration or
 * `latest` may mean another target by the time that the user has read the plan.
 */
export function confirmText(
  { slot }: UndoPlan,
  { time, latestId }: { readonly time?: Moment; readonly latestId?: string | undefined },
): string {
  const isDuration = time !== undefined && "agoMs" in time;
  let how = isDuration ? `Replace --time with --slot ${slot} --yes` : "Add --yes";
  if (latestId !== undefined) how = `Replace latest with ${latestId} --yes`;
  return `${GOING_BACK_WARNING}\nNothing was changed. ${how} to restore.`;
}

function named(databases: readonly string[]): string {
  const more = databases.length > 10 ? ` and ${databases.length - 10} more` : "";
  return `the database${databases.length === 1 ? "" : "s"} ${databases.slice(0, 10).join(", ")}${more}`;
}

/** Tells the user after an undo which member is primary, and whether its master works. */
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

/**
 * Tells the user how to take an undo back, and for how long that is possible. The command only
 * shows its plan, because it goes back too.
 */
export function takeBackText(command: string, { window }: UndoPlan, replaced: number): string {
  const when = window === undefined ? "until the next snapshots replace it" : `within ${window}`;
  return `To take it back ${when}, read this plan: ${command} --slot ${replaced}`;
}
