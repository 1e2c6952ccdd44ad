import { sizeOf } from "../disk/database/consistency.ts";
import { MISSING } from "../disk/file-fault.ts";
import { isKind, hasCode } from "../../base/errors.ts";
import { isDeepStrictEqual } from "node:util";
import type { FileSet, ReplicatedFile } from "../../log/format/file-set.ts";
import { MAY_BE_FLUSHED, findDamage } from "../disk/damage.ts";
import { findPosition } from "../../log/log-positions.ts";
import { fileSetAt } from "../restore/file-set-at.ts";
import { replayFrom } from "../restore/restore.ts";
import type { RestoreTarget } from "../restore/restore-target.ts";
import type { LocalState, StateStore } from "../disk/local-state.ts";
import { listLocalFiles } from "../disk/local-files.ts";
import type { ReplicaDeps } from "../disk/replica-deps.ts";
import type { Finding, VerifyReport } from "./verify-bucket.ts";
import type { SnapshotReader } from "../../log/log-types.ts";

/** The time allowed for a running standby to apply an entry, or for a primary to ship a change. */
const CATCH_UP_MS = 5000;

export interface VerifyDirectoryDeps {
  readonly replica: ReplicaDeps;
  readonly snapshots: SnapshotReader;
  readonly store: StateStore;
  /** Whether a member is using the directory, so that its files change during the check. */
  readonly isRunning: boolean;
}

/**
 * Reads the files of a data directory, compares them with the log, and returns the findings.
 * Changes nothing. A primary's disk may be ahead of the log, so its obsolete files and the extra
 * files that it may have changed since its saved state are skipped. Without a local state, or
 * during a restore, it reports only that.
 */
export async function verifyDirectory(
  deps: VerifyDirectoryDeps,
  signal: AbortSignal,
): Promise<VerifyReport> {
  const { replica, store } = deps;
  const { folders } = replica;
  const found = await store.read();
  if (found.found === "none") {
    return report([error("StateMissing", folders.state, "the directory has no state")]);
  }
  if (found.found === "unreadable") {
    return report([error("StateUnreadable", folders.state, found.error.message)]);
  }
  const { state } = found;
  if (state.role === "restoring") {
    return report([error("RestoreUnfinished", folders.root, "a restore into it has not finished")]);
  }

  try {
    await findPosition(replica.reader, state.claim ?? state.fileSet.position, signal);
    return await compare(deps, state, signal);
  } catch (thrown) {
    if (!isKind(thrown, "corrupt")) throw thrown;
    return report([error(thrown.code, folders.root, thrown.message)]);
  }
}

/**
 * Compares the files with the file set that they should match, and returns the report. If the
 * member is running, it waits and checks again, and reports only files that differ both times and
 * that the log has not replaced meanwhile.
 */
async function compare(
  deps: VerifyDirectoryDeps,
  state: LocalState,
  signal: AbortSignal,
): Promise<VerifyReport> {
  const { replica, isRunning } = deps;
  const isAhead = state.role === "primary";
  const shippedThroughMs = isAhead ? (state.shippedThroughMs ?? 0) : Infinity;
  const expectation = { isAhead, shippedThroughMs, tablesMs: Infinity };
  const fileSet = await expectedFileSet(deps, state, signal);
  let found = await findDamage(replica, fileSet, expectation, signal);
  if (isRunning && found.length > 0) {
    await replica.clock.sleep(CATCH_UP_MS, signal);
    const again = await findDamage(replica, fileSet, expectation, signal);
    const later = await expectedFileSet(deps, state, signal);
    found = again.filter(
      ({ path }) =>
        found.some((each) => each.path === path) &&
        isSameFile(fileSet.files.get(path), later.files.get(path)),
    );
  }

  const findings = found.map(({ path, fault }): Finding => ({
    severity: fault === MAY_BE_FLUSHED ? "warning" : "error",
    code: fault === MISSING || fault === MAY_BE_FLUSHED ? "FileMissing" : "FileDiffers",
    subject: replica.layout.toLocal(path),
    file: path,
    message: `it ${fault}`,
  }));
  if (!isAhead && !isRunning) findings.push(...(await findUnknownFiles(replica, fileSet)));

  const files = [...fileSet.files.values()];
  const bytes = files.reduce((sum, file) => sum + (sizeOf(file) ?? 0), 0);
  return { ...report(findings), objects: files.length, bytes, end: fileSet.position };
}

/**
 * Returns the file set that the directory must hold at least. For a stopped standby that is its
 * saved file set. Otherwise it replays the log to its end, or for a primary until another member
 * took over. If those entries are trimmed, it returns the saved file set for a stopped member, and
 * starts from a snapshot for a running one.
 */
async function expectedFileSet(
  { replica, snapshots, isRunning }: VerifyDirectoryDeps,
  { fileSet, claim, runs }: LocalState,
  signal: AbortSignal,
): Promise<FileSet> {
  if (claim === undefined && !isRunning) return fileSet;

  const target: RestoreTarget =
    claim === undefined ? { kind: "end" } : { kind: "takeover", slot: claim.slot, runs };
  try {
    return await replayFrom(
      replica,
      undefined,
      { fileSet, errorIfTrimmed: undefined },
      target,
      signal,
    );
  } catch (thrown) {
    if (!hasCode(thrown, "TrimmedAway")) throw thrown;
    if (!isRunning) return fileSet;
    return await fileSetAt({ replica, snapshots }, target, signal);
  }
}

/**
 * Returns whether a file is unchanged between two file sets, except that a WAL or MANIFEST may
 * grow.
 */
function isSameFile(
  before: ReplicatedFile | undefined,
  after: ReplicatedFile | undefined,
): boolean {
  if (before?.kind === "append" && after?.kind === "append") return before.size <= after.size;
  return isDeepStrictEqual(before, after);
}

/**
 * Returns a warning for each local file that is not in the file set. These are not errors, because
 * a follower may have applied entries after it last saved its state.
 */
async function findUnknownFiles(replica: ReplicaDeps, fileSet: FileSet): Promise<Finding[]> {
  return (await listLocalFiles(replica, fileSet))
    .filter(({ path }) => !fileSet.files.has(path))
    .map(({ local }) => ({
      severity: "warning",
      code: "FileUnknown",
      subject: local,
      message: "it is not in the log; the next start removes it",
    }));
}

/** Builds a finding with the severity `error`. */
function error(code: string, subject: string, message: string): Finding {
  return { severity: "error", code, subject, message };
}

/** Builds a report with these findings, in which all counts are zero. */
function report(findings: readonly Finding[]): VerifyReport {
  const end = { slot: -1, chain: "" };
  return { findings, entries: 0, snapshots: 0, objects: 0, bytes: 0, end };
}
