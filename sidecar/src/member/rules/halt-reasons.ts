import { unreadableObjectCodes } from "../../replica/disk/unreadable-object.ts";
import { errorCodes } from "../../base/error-codes.ts";
import { MetaMasterError, messageOf, type ErrorCode } from "../../base/errors.ts";
import { KEEP_DISK, emptyDirectoryAdvice } from "../../base/only-copy.ts";

/** Why a member waits for a person. The names are stable: `metamaster resume --reason NAME`. */
export const haltReasons = {
  DuplicateIdentity: {
    meaning: "Another process writes to the log under this member's name.",
    remedy:
      "Give each member its own name and data directory. If the other process is the primary, leave it running and give this member another name. Then resume.",
  },
  ForeignCluster: {
    meaning:
      "The bucket's prefix belongs to a different cluster than this member's data directory, or to no cluster.",
    remedy: `Point \`bucket\` at this cluster's prefix. ${KEEP_DISK} ${emptyDirectoryAdvice("To join the cluster in the bucket instead")} Then resume.`,
  },
  ClusterDeleted: {
    meaning: "The cluster's prefix was emptied, or the bucket has lost its objects.",
    remedy: `If you deleted the cluster, stop this member. Otherwise stop all members, and restore the bucket's objects. ${KEEP_DISK} ${emptyDirectoryAdvice("For a new cluster under the same prefix")}`,
  },
  ClusterEnded: {
    meaning: "`metamaster leave` has ended the cluster, so its data in the bucket is outdated.",
    remedy:
      "Stop this member. For a new cluster, use another prefix. If `metamaster leave` has failed, run it again or follow its advice, and then restart this member.",
  },
  LogGap: {
    meaning: "An entry in the middle of the log is missing, and no snapshot covers the gap.",
    remedy:
      "If a snapshot was copied into the bucket from a copy of this cluster, remove it: `metamaster verify` reports a snapshot that is ahead of the log. If entries were lost, a running primary repairs this within `checkpoint.interval`, and this member then continues. If no primary is running, restore the missing object from the bucket's versions or from a backup, or restore the cluster into a new prefix, which loses the writes after the gap. Then resume.",
  },
  FormatTooNew: {
    meaning: "A later version of MetaMaster has written a format that this one does not know.",
    remedy: "Upgrade this member.",
  },
  CorruptHistory: {
    meaning:
      "An object in the bucket is damaged, and a second read did not help. Nothing of it was applied.",
    remedy:
      "Find the object with `metamaster verify`. Restore it from the bucket's versions, or restore an older snapshot into a new prefix, which loses the writes after the damage. Then resume.",
  },
  AdoptionRefused: {
    meaning: "The data directory has files, but the bucket has no history.",
    remedy: `To start the cluster with these files, set \`bootstrap.type: Adopt\`, or \`exclude\` them if they are not the master's data. ${emptyDirectoryAdvice("To start without them")} Then restart this member.`,
  },
  ForeignDatabase: {
    meaning:
      "The databases on this disk are not those that the bucket holds under the same names. Nothing was changed.",
    remedy: `Use another prefix to start a cluster with these databases. ${emptyDirectoryAdvice("To get those of the bucket")} Then resume.`,
  },
  MasterWillNotDie: {
    meaning: "The master could not be stopped and may still write.",
    remedy:
      "Stop its process by hand or reboot the machine. A process in uninterruptible sleep exits only once its device responds.",
  },
  LocalUnusable: {
    meaning:
      "The databases on this disk can't be replicated: the disk is damaged, a directory is in the wrong place, or RocksDB uses an unsupported feature.",
    remedy:
      "The halt's message gives the cause. Fix the disk, the configuration or the master's options. Then resume.",
  },
} as const;

export type HaltReason = keyof typeof haltReasons;

/** The record of why and when a member halted. */
export interface Halt {
  readonly reason: HaltReason;
  readonly message: string;
  /** The code of the error that caused the halt. */
  readonly code: ErrorCode | undefined;
  readonly hint: string | undefined;
  readonly details: Readonly<Record<string, string | number | boolean>>;
  readonly atWallMs: number;
}

interface HaltCode {
  readonly reason: HaltReason;
  readonly clearedByRestart: boolean;
}

/**
 * The errors that halt a member, because a retry could do harm.
 *
 * With `clearedByRestart`, the cause is the configuration, the version of MetaMaster or a process,
 * and every start checks it again before changing anything. The other halts are evidence of damage,
 * and survive a restart.
 */
export const haltCodes: Readonly<Partial<Record<ErrorCode, HaltCode>>> = {
  ForeignCluster: { reason: "ForeignCluster", clearedByRestart: false },
  ClusterMissing: { reason: "ForeignCluster", clearedByRestart: false },
  ClusterCopied: { reason: "ForeignCluster", clearedByRestart: true },
  ClusterNameDiffers: { reason: "ForeignCluster", clearedByRestart: true },
  BackupPrefixRefused: { reason: "ForeignCluster", clearedByRestart: true },
  ClusterDeleted: { reason: "ClusterDeleted", clearedByRestart: false },
  ClusterEnded: { reason: "ClusterEnded", clearedByRestart: true },
  DuplicateIdentity: { reason: "DuplicateIdentity", clearedByRestart: false },
  LogGap: { reason: "LogGap", clearedByRestart: false },
  FormatTooNew: { reason: "FormatTooNew", clearedByRestart: true },
  AdoptionRefused: { reason: "AdoptionRefused", clearedByRestart: true },
  AdoptionDamaged: { reason: "LocalUnusable", clearedByRestart: false },
  ForeignDatabase: { reason: "ForeignDatabase", clearedByRestart: false },
  ForeignFiles: { reason: "LocalUnusable", clearedByRestart: true },
  DatabaseExcluded: { reason: "LocalUnusable", clearedByRestart: true },
  DatabasePathTooLong: { reason: "LocalUnusable", clearedByRestart: true },
  ExtraFilesTooMany: { reason: "LocalUnusable", clearedByRestart: true },
  PebbleUnsupported: { reason: "LocalUnusable", clearedByRestart: true },
  PathBlocked: { reason: "LocalUnusable", clearedByRestart: true },
  CrossDevice: { reason: "LocalUnusable", clearedByRestart: true },
  FileSystemUnsupported: { reason: "LocalUnusable", clearedByRestart: true },
  MasterWillNotDie: { reason: "MasterWillNotDie", clearedByRestart: true },
};

/** Returns whether restarting the member ends this halt. False for unknown codes. */
export function isClearedByRestart({ code }: Halt): boolean {
  return code !== undefined && haltCodes[code]?.clearedByRestart === true;
}

/**
 * Returns whether a halted member should retry from time to time without being resumed. That is the
 * case if an object in the bucket is missing or damaged and the member has changed nothing, because
 * the primary may recreate the object, or a person may restore it.
 */
export function mayEndByItself({ code, details }: Halt): boolean {
  if (code === undefined) return false;
  // A member must not continue while a person restores an emptied prefix, object by object.
  if (code === "ClusterDeleted") return details["hasLog"] === true;
  if (code === "ClusterFileCorrupt" || code === "ClusterMissing") return true;
  return code === "LogGap" || code === "HistoryMismatch" || unreadableObjectCodes.has(code);
}

/**
 * Returns whether a halted member may still upload its tail. That is safe if only its databases are
 * at fault. The other reasons cast doubt on the bucket, on the member's identity, or on whether its
 * master has stopped, so the member must not write to the log.
 */
export function mayUploadTail({ reason }: Halt): boolean {
  return reason === "LocalUnusable" || reason === "ForeignDatabase";
}

/**
 * Decides for which reason an error halts the member, or returns undefined if it doesn't. Errors of
 * the kind `corrupt` without a code of their own mean damage in the history.
 */
export function haltReasonFor(error: unknown): HaltReason | undefined {
  if (!(error instanceof MetaMasterError)) return undefined;
  const named = haltCodes[error.code];
  if (named !== undefined) return named.reason;
  return error.kind === "corrupt" ? "CorruptHistory" : undefined;
}

/** Builds the record of a halt from the error that has caused it. */
export function haltFor(error: unknown, reason: HaltReason, atWallMs: number): Halt {
  const known = error instanceof MetaMasterError ? error : undefined;
  const details: Record<string, string | number | boolean> = {};
  for (const [name, value] of Object.entries(known?.details ?? {})) {
    if (value !== undefined) details[name] = typeof value === "bigint" ? value.toString() : value;
  }
  return {
    reason,
    message: messageOf(error),
    code: known?.code,
    hint: known?.hint,
    details,
    atWallMs,
  };
}

/**
 * Chooses the one remedy to print for a halt. The error's hint wins if it says more than the
 * reason's remedy: it has facts of this case, or the reason has several causes.
 */
export function haltAdvice(halt: Halt): string {
  const { reason, code, hint } = halt;
  if (code === undefined || hint === undefined) return haltReasons[reason].remedy;
  // The hints of damaged objects are written for commands and for members that still run.
  if ((reason === "CorruptHistory" || reason === "LogGap") && code !== "HistoryMismatch") {
    return haltReasons[reason].remedy;
  }
  if (code === reason && hint === errorCodes[code].remedy) return haltReasons[reason].remedy;

  const lastStep = isClearedByRestart(halt) ? "restart this member" : "resume";
  return `${hint} Then ${lastStep}.`;
}

/** Whether the text is a reason for a halt that this version knows. */
export function isHaltReason(text: string): text is HaltReason {
  return Object.hasOwn(haltReasons, text);
}
