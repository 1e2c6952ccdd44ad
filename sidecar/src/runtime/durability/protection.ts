/**
 * Decides what the status says about the durability of acknowledged writes. Writes count as
 * protected only after the sidecar has seen the protection work, because a setting can look right
 * and still not fit the master.
 *
 * The mechanism in use (barrier calls, held syncs or held replies) gives a first verdict. Files
 * that can't be replicated and the inspection of the master can overrule it. If the sidecar could
 * not look for such findings, a good verdict becomes `NotInspected`.
 */
import type { MemberStatus } from "../../member/member-status.ts";
import type { Inspection } from "./master-inspector.ts";

const FILES_SHOWN_MAX = 5;
const PATH_SHOWN_MAX = 200;

/** The files that the primary can't fully replicate, each with the reason. */
export type UnprotectedFiles = NonNullable<MemberStatus["ship"]>["unprotectedFiles"];
type FileReason = UnprotectedFiles[number]["reason"];
type State = "Protected" | "Idle" | "Unknown" | "Unprotected" | "Async";

/**
 * Where durable writes are, for each value of `barrier.waitFor`. The text doesn't depend on whether
 * there is a successor now, because writes from before its drop may still be in the tails.
 */
const WHERE = {
  Bucket: "in the bucket",
  Standby: "in the bucket, or on the disks of both primary and successor",
} as const;

/**
 * The state and the message for each reason. `FILES`, `{WHERE}` and `{OR_REPLY}` are placeholders.
 */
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
    "The master is starting, or has opened no database in the data directory. With `OnReply`, an error of the proxy can also be the cause.",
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
    "Replies have passed the proxy, but the master has written to no file since. If clients have only read, this clears with their first write. Otherwise the master keeps writes in memory, as with RocksDB's `disableWAL`, and no setting protects them. Turn its WAL on.",
  ],
  NotInspected: ["Unknown", "It is unknown whether the master's writes are protected."],
  DirectClients: [
    "Unprotected",
    "Clients connect to the master's own port, where no reply is held: FILES. Send them to the port of the proxy, in Kubernetes to the Service. This clears a minute after their last connection.",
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
    "The master writes to FILES with RocksDB's `disableWAL`, so those rows are only in its memory until a flush. No setting protects them. Turn its WAL on for all writes, or make it flush them before it replies. A flush ends a refusal at once, and so does a restart of the master, which loses those rows.",
  ],
  MappedFile: [
    "Unprotected",
    "The master writes to FILES through a mapping, where a held reply may miss a change. Use `durability: OnSync`. If a failover doesn't need a file, add it to `exclude`.",
  ],
  FileTooLarge: [
    "Unprotected",
    "The master writes to FILES. Such a file is too large to compare at each barrier, and the library of `durability: OnSync` doesn't see all these writes. Appends are durable at once, but a change to older bytes that comes with an append may be found only after minutes. From then on, each write waits for a comparison of the whole file. Use `durability: OnSync` with ordinary writes, or configure files of at most 128 MiB. If a failover doesn't need a file, add it to `exclude`.",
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
} as const satisfies Readonly<Record<string, readonly [State, string]>>;

/** The reason why writes are protected or not, before it is turned into a message. */
export interface Verdict {
  readonly reason: keyof typeof DURABILITY_REASONS;
  /**
   * The files that the message lists. With `DirectClients` these are connections. With `OnReply`
   * they are the extra files that changed, if no WAL did.
   */
  readonly files?: readonly string[];
  /** With `RepliesOnly`: earlier runs of the master have written to a WAL. */
  readonly hadWal?: boolean;
  /** The error of a failing check that could otherwise have found another reason. */
  readonly failure?: string | undefined;
}

/** The reasons of a proxy that works. */
const HOLDS_REPLIES: readonly Verdict["reason"][] = ["OnReply", "NoReplyYet", "RepliesOnly"];

/** Whether the writes that this primary's master acknowledges are durable. */
export interface Protection {
  /**
   * `Protected` means that the sidecar has observed protection. `Idle` means that it has seen no
   * write to protect yet. With `Async`, the user has not asked for protection.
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
 * only place that calls writes protected. `mechanism` is what the master's barriers, syncs or
 * replies show. `inspection` is undefined if the master was not inspected since its last start.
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
  const blind = inspectionObstacles(found, mechanism.failure, inspection);
  const verdict: Verdict = blind.length > 0 ? { reason: "NotInspected" } : found;

  const { reason, files = [] } = verdict;
  const usual = stateOf(verdict);
  const [, text] = DURABILITY_REASONS[reason];
  const hasLapsed = reason === "NoSyncYet" && files.length > 0;
  const isUnknown = hasLapsed || (usual === "Idle" && inspection?.hasDatabase !== true);
  const state = isUnknown ? "Unknown" : usual;
  const message = hasLapsed
    ? `No synced write was seen since the master changed ${formatNames(files)} without protection. If it does that repeatedly, the status will say what to do.`
    : withFiles(
        text.replace("{WHERE}", WHERE[waitFor]).replace("{OR_REPLY}", replyAdvice(inspection)),
        files,
      );
  const causes = reason === "NeverSyncs" && inspection ? unheldSyncs(inspection) : blind;

  const all = inspection === undefined ? [] : inspectionCautions(inspection);
  const cautions = all.filter((caution) => !blind.includes(caution));
  if (reason === "OnReply" && files.length > 0) cautions.push(noWalWarning(files));
  for (const [why, caution] of Object.entries(fileCautionTemplates(reason))) {
    if (caution !== false && named(why).length > 0) {
      cautions.push(withFiles(caution, named(why)));
    }
  }

  return { state, reason, message: [message, ...causes].join(" "), cautions };
}

/**
 * Returns the state that belongs to a verdict. Replies without a write raise no doubt about a
 * master that is known to use its WAL, because its clients may only be reading.
 */
function stateOf({ reason, hadWal }: Verdict): State {
  return reason === "RepliesOnly" && hadWal === true ? "Idle" : DURABILITY_REASONS[reason][0];
}

/**
 * Returns messages that say why the sidecar could not verify a good verdict: a check fails, or the
 * master's open files are hidden. Hidden files count only if their process has locked a file
 * outside the data directory, or if replies are held and there is an extra file that it could map.
 * The list is empty if there is no such obstacle, or if the verdict is not good.
 */
function inspectionObstacles(
  verdict: Verdict,
  failure: string | undefined,
  inspection: Inspection | undefined,
): string[] {
  const { reason } = verdict;
  const state = stateOf(verdict);
  if (state !== "Protected" && state !== "Idle" && reason !== "Barrier") return [];
  if (failure !== undefined) return [failure];

  const holdsReplies = HOLDS_REPLIES.includes(reason);
  const { hidden = [] } = inspection ?? {};
  const matters = hidden.some((each) => each.locksOutside || (holdsReplies && each.hasExtraFile));
  return matters ? hiddenProcessWarnings(hidden) : [];
}

/**
 * Returns one message that says how to let the sidecar read the open files of these processes, or
 * an empty list if there are no such processes.
 */
export function hiddenProcessWarnings(hidden: Inspection["hidden"]): string[] {
  if (hidden.length === 0) return [];
  const processes = formatNames(hidden.map(({ name }) => name));
  return [
    `The sidecar has no permission to see the open files of the master's ${processes}. Run the sidecar and the master with the same user and group, on Kubernetes with runAsUser and runAsGroup. If the master changes its user, has capabilities or is not dumpable, run the sidecar as root with SYS_PTRACE, on Kubernetes by leaving out runAsUser.`,
  ];
}

/**
 * Returns the warning for a master that has changed these files but no WAL. They may be its own
 * journal, or just a text log.
 */
export function noWalWarning(files: readonly string[]): string {
  return `The master has changed ${formatNames(files)}, but no WAL, as with RocksDB's \`disableWAL\`. Unless it recovers its writes from there, they are not protected. Then turn its WAL on.`;
}

/**
 * Returns the template of the caution for each kind of unprotected file. An entry is false if the
 * message for `reason` says the same already, or if `reason` makes that kind harmless.
 */
function fileCautionTemplates(reason: Verdict["reason"]): Record<FileReason, string | false> {
  // With held syncs, a failover leaves only states that a power failure could leave, too.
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

/**
 * Returns the reason why writes are protected or not. That is `mechanism`, the verdict from the
 * master's barriers, syncs or replies, unless an unprotected file or the inspection overrules it.
 * `named` returns the paths of the files that are unprotected for one reason.
 */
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
  return verdictAfterInspection(mechanism, inspection, named);
}

/**
 * Returns `mechanism`, the verdict from the master's syncs or replies, unless the inspection
 * overrules it: the master has a database outside the data directory, has opened none yet, or
 * writes in a way that held replies don't protect (manual WAL flushes or mapped files). To a
 * `NoSyncYet` verdict it adds the files that are unprotected as `NoOwnWal`.
 */
function verdictAfterInspection(
  mechanism: Verdict,
  inspection: Inspection,
  named: (why: FileReason) => readonly string[],
): Verdict {
  const { reason } = mechanism;
  const { outsideDatabases, manualWalFlush, mapped, hasDatabase } = inspection;
  if (outsideDatabases.length > 0) return { reason: "WritesOutside", files: outsideDatabases };

  if (HOLDS_REPLIES.includes(reason)) {
    if (manualWalFlush.length > 0) return { reason: "ManualWalFlush", files: manualWalFlush };
    if (mapped.length > 0) return { reason: "MappedFile", files: mapped };
  }

  if (reason === "NoSyncYet" && named("NoOwnWal").length > 0) {
    return { reason, files: [...(mechanism.files ?? []), ...named("NoOwnWal")] };
  }
  // Without a database, `NoSyncYet` also has the state `Unknown`. Unlike `MasterStarting`, it
  // raises no alert for an idle master that has opened nothing yet.
  return hasDatabase || reason === "NoSyncYet" ? mechanism : { reason: "MasterStarting" };
}

/** Returns a clause that suggests `OnReply`, or "" unless that is known to suit this master. */
function replyAdvice(inspection: Inspection | undefined): string {
  const canHelp = inspection?.manualWalFlush.length === 0 && inspection.mapped.length === 0;
  return canHelp ? ", or use `durability: OnReply`" : "";
}

/**
 * Returns a sentence for each finding of the inspection that can explain why syncs bypass the
 * library: files that are open with O_SYNC or O_DSYNC, and the use of io_uring.
 */
function unheldSyncs({ syncEachWrite, hasIoUring }: Inspection): string[] {
  const causes = [];
  if (syncEachWrite.length > 0) {
    causes.push(
      `It opens ${formatNames(syncEachWrite)} with O_SYNC or O_DSYNC, which can't be held.`,
    );
  }
  if (hasIoUring) causes.push("It uses io_uring, whose syncs can't be held.");
  return causes;
}

/** Returns the warnings about hidden processes, and about files outside the data directory. */
function inspectionCautions({ outside, hidden }: Inspection): string[] {
  const cautions = hiddenProcessWarnings(hidden);
  if (outside.length > 0) {
    cautions.push(
      `The master writes ${formatNames(outside)} outside the data directory. If a failover needs such a file, move it there.`,
    );
  }
  return cautions;
}

/** Replaces the placeholder `FILES` in a text with these names. */
export function withFiles(text: string, files: readonly string[]): string {
  return text.replace("FILES", () => formatNames(files));
}

/**
 * Formats names for a message, like `a, b, c, d, e and 2 more`. It truncates them and replaces
 * control characters, because any local user can choose them, and they end up on terminals.
 */
function formatNames(names: readonly string[]): string {
  const shown = names
    .slice(0, FILES_SHOWN_MAX)
    .map((name) => name.slice(0, PATH_SHOWN_MAX).replaceAll(/\p{C}/gu, "?"));
  const more = names.length - shown.length;
  const list = shown.join(", ");
  return more > 0 ? `${list} and ${more} more` : list;
}
