import type { MemberStatus } from "../../member/status/member-status.ts";
import type { Inspection } from "./master-inspector.ts";

const FILES_SHOWN_MAX = 5;
const PATH_SHOWN_MAX = 200;

export type UnprotectedFiles = NonNullable<MemberStatus["ship"]>["unprotectedFiles"];
type FileReason = UnprotectedFiles[number]["reason"];
type State = "Protected" | "Idle" | "Unknown" | "Unprotected" | "Async";

/** By the setting, not by the present successor: writes from before its drop may be in the tails. */
const WHERE = {
  Bucket: "in the bucket",
  Standby: "in the bucket, or on the disks of both primary and successor",
} as const;

/** What each reason means, and what to do. `FILES`, `{WHERE}` and `{OR_REPLY}` are replaced. */
export const DURABILITY_REASONS = {
  Async: ["Async", "Only writes with a barrier are safe."],
  NoWriteYet: ["Async", "With `Async`, only writes with a barrier are safe. None was seen yet."],
  Barrier: [
    "Async",
    "The master calls the barrier, after which its writes are {WHERE}. This assumes that it calls it before each answer to a write.",
  ],
  OnSync: [
    "Protected",
    "Synced writes are {WHERE}. This assumes that the master syncs before it answers.",
  ],
  OnReply: [
    "Protected",
    "Acknowledged writes are {WHERE}. This assumes that the master writes to its files before it answers, and that all clients use the proxy.",
  ],
  MasterStarting: [
    "Unknown",
    "The master is starting, or has opened no database in the data directory.",
  ],
  NoSyncYet: [
    "Idle",
    "The master's syncs reach the sidecar. No write was seen since its start. If clients have written, check that the master doesn't use `disableWAL`.",
  ],
  NoReplyYet: [
    "Idle",
    "No reply has passed the proxy yet. If clients use the master, check that they don't connect to its own port.",
  ],
  RepliesOnly: [
    "Unknown",
    "Replies have passed the proxy, but the master has written to no file since. If clients have only read, their first write ends this. Otherwise the master keeps writes in memory, as with RocksDB's `disableWAL`, and no setting protects them. Turn its WAL on.",
  ],
  NotInspected: ["Unknown", "It is unknown whether the master's writes are protected."],
  DirectClients: [
    "Unprotected",
    "Clients connect to the master's own port, where no reply is held: FILES. Send them to the port of the proxy, in Kubernetes to the Service. This ends a minute after their last connection.",
  ],
  LibraryNotLoaded: [
    "Unprotected",
    "No sync of the master has reached the sidecar. If the master is statically linked, use `durability: OnReply`. Otherwise start it directly, or keep LD_PRELOAD in its script. If it has file capabilities, list the library in /etc/ld.so.preload. If it runs in a chroot, the library must be there, too.",
  ],
  NeverSyncs: [
    "Unprotected",
    "The master changes FILES without a sync that reaches the sidecar. Turn syncing on in the master{OR_REPLY}. If a failover doesn't need a file, such as a text log, add it to `exclude`.",
  ],
  WritesOutside: [
    "Unprotected",
    "The master keeps data in FILES, outside the data directory. Move it into the data directory. If a failover doesn't need it, also add it to `exclude`.",
  ],
  ManualWalFlush: [
    "Unprotected",
    "With manual_wal_flush, the master may answer before it writes to the WAL of FILES. Use `durability: OnSync`. A statically linked master needs a dynamic build for that, or must call the barrier.",
  ],
  NoWal: [
    "Unprotected",
    "The master writes to FILES with RocksDB's `disableWAL`, so its rows are only in its memory until a flush. No setting protects them. Turn its WAL on.",
  ],
  MappedFile: [
    "Unprotected",
    "The master writes to FILES through a mapping, where a held reply may miss a change. Use `durability: OnSync`. If a failover doesn't need a file, add it to `exclude`.",
  ],
  FileTooLarge: [
    "Unprotected",
    "The master writes to FILES, too large to compare at each barrier, and the library of `durability: OnSync` doesn't see all these writes. Appended bytes and changes right after the previous ones are durable at once, others only after minutes. Configure files of at most 128 MiB. If a failover doesn't need a file, add it to `exclude`.",
  ],
  FileNameUnsupported: [
    "Unprotected",
    "The name of FILES is too long, not UTF-8, or has a control character, so the file is not replicated. Rename it. If a failover doesn't need it, add it to `exclude`.",
  ],
  FileUnreadable: [
    "Unprotected",
    "The sidecar has no permission to read FILES, so it doesn't replicate it. If the master needs it, make the sidecar's user its owner. Otherwise remove it, or add it to `exclude`.",
  ],
  EarlierRun: [
    "Unprotected",
    "Before its restart, the master may have acknowledged writes that are not in the bucket yet. Keep this member until they are.",
  ],
  Adopting: [
    "Unprotected",
    "Existing databases, or writes made during their first upload, are not in the bucket yet. Wait for the upload.",
  ],
} as const satisfies Readonly<Record<string, readonly [State, string]>>;

export interface Verdict {
  readonly reason: keyof typeof DURABILITY_REASONS;
  /** With `DirectClients`, the connections. With `OnReply`, its proof if that is in no WAL. */
  readonly files?: readonly string[];
  /** Why a check fails that could have found another reason. */
  readonly failure?: string | undefined;
}

/** Whether the writes that this primary's master acknowledges are durable. */
export interface Protection {
  /**
   * Only `Protected` has proof. `Idle` has none, and no write that needs it. With `Async` the user
   * has asked for none.
   */
  readonly state: State;
  readonly reason: Verdict["reason"];
  /** What was observed, in which files, and what to do. */
  readonly message: string;
  /** What a failover may lose or change, although it may be harmless. */
  readonly cautions: readonly string[];
}

/**
 * Decides whether the master's acknowledged writes are protected, and explains why. This is the
 * only place that calls writes protected. `mechanism`: what the syncs or the replies show.
 * `inspection`: undefined until this run of the master was inspected.
 */
export function protectionOf(
  mechanism: Verdict,
  inspection: Inspection | undefined,
  unprotected: UnprotectedFiles = [],
  waitFor: keyof typeof WHERE = "Bucket",
): Protection {
  const named = (why: string): string[] =>
    unprotected.filter((file) => file.reason === why).map(({ path }) => path);
  const found = verdictOf(mechanism, inspection, named);
  const blind = whyBlind(found.reason, mechanism.failure, inspection);
  const { reason, files = [] }: Verdict = blind.length > 0 ? { reason: "NotInspected" } : found;
  const [usual, text] = DURABILITY_REASONS[reason];
  const hasLapsed = reason === "NoSyncYet" && files.length > 0;
  const isUnknown = hasLapsed || (usual === "Idle" && inspection?.hasDatabase !== true);
  const state = isUnknown ? "Unknown" : usual;
  const message = hasLapsed
    ? `No synced write was seen since the master changed ${listOf(files)} without protection. If it does that repeatedly, the status will say what to do.`
    : text
        .replace("{WHERE}", WHERE[waitFor])
        .replace("{OR_REPLY}", replyAdvice(inspection))
        .replace("FILES", () => listOf(files));
  const causes = reason === "NeverSyncs" && inspection ? unheldSyncs(inspection) : blind;
  const all = inspection === undefined ? [] : cautionsOf(inspection);
  const cautions = all.filter((caution) => !blind.includes(caution));
  if (reason === "OnReply" && files.length > 0) cautions.push(withoutWalText(files));
  for (const [why, caution] of Object.entries(cautionsFor(reason))) {
    if (caution !== false && named(why).length > 0)
      cautions.push(caution.replace("FILES", () => listOf(named(why))));
  }
  return { state, reason, message: [message, ...causes].join(" "), cautions };
}

/** Says why the sidecar could not look for something that would overrule a good verdict. */
function whyBlind(
  reason: Verdict["reason"],
  failure: string | undefined,
  inspection: Inspection | undefined,
): string[] {
  const [state] = DURABILITY_REASONS[reason];
  if (state !== "Protected" && state !== "Idle" && reason !== "Barrier") return [];
  if (failure !== undefined) return [failure];
  const holdsReplies = reason === "OnReply" || reason === "NoReplyYet";
  const { hidden = [] } = inspection ?? {};
  const matters = hidden.some((each) => each.locksOutside || (holdsReplies && each.hasExtraFile));
  return matters ? hiddenTexts(hidden) : [];
}

/** Says what to set so that the sidecar may read the open files of these processes, if any. */
export function hiddenTexts(hidden: Inspection["hidden"]): string[] {
  if (hidden.length === 0) return [];
  return [
    `The sidecar may not see which files ${listOf(hidden.map(({ name }) => name))} of the master writes. Run both with the same user and group, on Kubernetes with runAsUser and runAsGroup. If the master changes its user, has capabilities or is not dumpable, run the sidecar as root with SYS_PTRACE, on Kubernetes by leaving out runAsUser.`,
  ];
}

/** Warns of a master that has changed only these files. They may be its journal, or a text log. */
export function withoutWalText(files: readonly string[]): string {
  return `The master has changed ${listOf(files)}, but no WAL, as with RocksDB's \`disableWAL\`. Unless it recovers its writes from there, they are not protected. Then turn its WAL on.`;
}

/** False if `reason` says it already, or makes it harmless. */
function cautionsFor(reason: Verdict["reason"]): Record<FileReason, string | false> {
  // With held syncs, a power failure can leave the same state.
  const isHeld = reason === "OnSync";
  return {
    TooLarge: reason !== "FileTooLarge" && DURABILITY_REASONS.FileTooLarge[1],
    Name: reason !== "FileNameUnsupported" && DURABILITY_REASONS.FileNameUnsupported[1],
    Unreadable: reason !== "FileUnreadable" && DURABILITY_REASONS.FileUnreadable[1],
    NoWal: reason !== "NoWal" && DURABILITY_REASONS.NoWal[1],
    NoOwnWal:
      "The master writes to FILES with RocksDB's `disableWAL`. Unless it recovers those rows from a journal in the data directory, turn its WAL on.",
    Restless:
      "Files come and go in FILES faster than the sidecar can list them. After a failover, one that was created or renamed in the last milliseconds can be missing. If they are temporary, add them to `exclude`.",
    Link: "FILES is a symbolic link, which is not replicated. If the master needs it after a failover, create it on every member. Then add it to `exclude`.",
    CrashDump:
      "Crash dumps are not replicated, so only this member has FILES. Delete a dump when you no longer need it.",
    ChangesWhileRead:
      !isHeld &&
      "The master changes FILES while the sidecar reads. After a failover, some blocks can be newer than the other files. If the master doesn't tolerate that, use `durability: OnSync`.",
    Unordered:
      !isHeld &&
      "FILES change too fast to be measured at one instant. After a failover, one can have a write of the last milliseconds and another lack an earlier one. If the master doesn't tolerate that, list its order in `databases`, or use `durability: OnSync`.",
  };
}

function verdictOf(
  mechanism: Verdict,
  inspection: Inspection | undefined,
  named: (why: FileReason) => readonly string[],
): Verdict {
  const tooLarge = named("TooLarge");
  const misnamed = named("Name");
  const unreadable = named("Unreadable");
  const { reason } = mechanism;
  const [state] = DURABILITY_REASONS[reason];
  if (state === "Async" && inspection?.hasDatabase === false) return { reason: "MasterStarting" };
  // A barrier doesn't cover these files.
  const uncovered = [
    ...tooLarge,
    ...misnamed,
    ...unreadable,
    ...(inspection?.outsideDatabases ?? []),
  ];
  if (reason === "Barrier" && uncovered.length > 0) return { reason: "Async" };
  if (state === "Async" || state === "Unprotected") return mechanism;
  if (tooLarge.length > 0) return { reason: "FileTooLarge", files: tooLarge };
  if (misnamed.length > 0) return { reason: "FileNameUnsupported", files: misnamed };
  if (unreadable.length > 0) return { reason: "FileUnreadable", files: unreadable };
  if (named("NoWal").length > 0) return { reason: "NoWal", files: named("NoWal") };
  if (inspection === undefined) return { reason: "MasterStarting" };
  const { outsideDatabases, manualWalFlush, mapped, hasDatabase } = inspection;
  if (outsideDatabases.length > 0) return { reason: "WritesOutside", files: outsideDatabases };
  if (reason === "OnReply" || reason === "NoReplyYet" || reason === "RepliesOnly") {
    if (manualWalFlush.length > 0) return { reason: "ManualWalFlush", files: manualWalFlush };
    if (mapped.length > 0) return { reason: "MappedFile", files: mapped };
  }
  if (reason === "NoSyncYet" && named("NoOwnWal").length > 0)
    return { reason, files: [...(mechanism.files ?? []), ...named("NoOwnWal")] };
  // `NoSyncYet` is as unknown, and raises no alert for an idle master that opens nothing yet.
  return hasDatabase || reason === "NoSyncYet" ? mechanism : { reason: "MasterStarting" };
}

/** `OnReply` is advised only if it can protect this master. */
function replyAdvice(inspection: Inspection | undefined): string {
  const canHelp = inspection?.manualWalFlush.length === 0 && inspection.mapped.length === 0;
  return canHelp ? ", or use `durability: OnReply`" : "";
}

function unheldSyncs({ syncEachWrite, hasIoUring }: Inspection): string[] {
  const causes = [];
  if (syncEachWrite.length > 0)
    causes.push(`It opens ${listOf(syncEachWrite)} with O_SYNC or O_DSYNC, which can't be held.`);
  if (hasIoUring) causes.push("It uses io_uring, whose syncs can't be held.");
  return causes;
}

function cautionsOf({ outside, filteredMerges, hidden }: Inspection): string[] {
  const cautions = hiddenTexts(hidden);
  if (outside.length > 0)
    cautions.push(
      `The master writes ${listOf(outside)} outside the data directory. If a failover needs such a file, move it there.`,
    );
  if (filteredMerges.length > 0)
    cautions.push(
      `A compaction filter and a merge operator share the column family ${listOf(filteredMerges)}. After a failover, values that the filter has removed can come back and be merged with newer ones. Check that the master tolerates that.`,
    );
  return cautions;
}

/** Names come from the master and from any local user, and end up on terminals. */
function listOf(names: readonly string[]): string {
  const shown = names
    .slice(0, FILES_SHOWN_MAX)
    .map((name) => name.slice(0, PATH_SHOWN_MAX).replaceAll(/\p{C}/gu, "?"));
  const more = names.length - shown.length;
  return `${shown.join(", ")}${more > 0 ? ` and ${more} more` : ""}`;
}
