import { sizeOf } from "../disk/database/consistency.ts";
import { MISSING } from "../disk/file-fault.ts";
import { isKind, hasCode } from "../../base/errors.ts";
import { isDeepStrictEqual } from "node:util";
import type { ImageState, ImageFile } from "../../log/format/image-state.ts";
import { MAY_BE_FLUSHED, findDamage } from "../disk/damage.ts";
import { findPosition } from "../../log/log-positions.ts";
import { imageAt } from "../restore/image-at.ts";
import { replayFrom } from "../restore/restore.ts";
import type { RestoreTarget } from "../restore/restore-target.ts";
import type { LocalState, StateStore } from "../disk/local-state.ts";
import { listLocalFiles } from "../disk/local-files.ts";
import type { ReplicaDeps } from "../disk/replica-deps.ts";
import type { Finding, VerifyReport } from "./verify-bucket.ts";
import type { SnapshotReader } from "../../log/log-types.ts";

/** A running standby has applied an entry, and a primary has shipped a change, within this time. */
const CATCH_UP_MS = 5000;

export interface VerifyDirectoryDeps {
  readonly replica: ReplicaDeps;
  readonly snapshots: SnapshotReader;
  readonly store: StateStore;
  /** A member uses the directory, so its files change. */
  readonly isRunning: boolean;
}

/**
 * Compares every byte of a data directory with the log. Changes nothing. A primary's disk may be
 * ahead of the log.
 */
export async function verifyDirectory(
  deps: VerifyDirectoryDeps,
  signal: AbortSignal,
): Promise<VerifyReport> {
  const { replica, store } = deps;
  const { folders } = replica;
  const found = await store.read();
  if (found.found === "none")
    return report([error("StateMissing", folders.state, "the directory has no state")]);
  if (found.found === "unreadable")
    return report([error("StateUnreadable", folders.state, found.error.message)]);
  const { state } = found;
  if (state.role === "restoring")
    return report([error("RestoreUnfinished", folders.root, "a restore into it has not ended")]);
  try {
    await findPosition(replica.reader, state.claim ?? state.image.position, signal);
    return await compare(deps, state, signal);
  } catch (thrown) {
    if (!isKind(thrown, "corrupt")) throw thrown;
    return report([error(thrown.code, folders.root, thrown.message)]);
  }
}

async function compare(
  deps: VerifyDirectoryDeps,
  state: LocalState,
  signal: AbortSignal,
): Promise<VerifyReport> {
  const { replica, isRunning } = deps;
  const isAhead = state.role === "primary";
  const shippedThroughMs = isAhead ? (state.shippedThroughMs ?? 0) : Infinity;
  const expectation = { isAhead, shippedThroughMs, tablesMs: Infinity };
  const image = await imageOf(deps, state, signal);
  let found = await findDamage(replica, image, expectation, signal);
  if (isRunning && found.length > 0) {
    await replica.clock.sleep(CATCH_UP_MS, signal);
    const again = await findDamage(replica, image, expectation, signal);
    const later = await imageOf(deps, state, signal);
    found = again.filter(
      ({ path }) =>
        found.some((each) => each.path === path) &&
        isSameFile(image.files.get(path), later.files.get(path)),
    );
  }
  const findings = found.map(({ path, fault }): Finding => ({
    severity: fault === MAY_BE_FLUSHED ? "warning" : "error",
    code: fault === MISSING || fault === MAY_BE_FLUSHED ? "FileMissing" : "FileDiffers",
    subject: replica.layout.toLocal(path),
    file: path,
    message: `it ${fault}`,
  }));
  if (!isAhead && !isRunning) findings.push(...(await findUnknownFiles(replica, image)));
  const files = [...image.files.values()];
  const bytes = files.reduce((sum, file) => sum + (sizeOf(file) ?? 0), 0);
  return { ...report(findings), objects: files.length, bytes, end: image.position };
}

/** What the directory must hold at least. */
async function imageOf(
  { replica, snapshots, isRunning }: VerifyDirectoryDeps,
  { image, claim, runs }: LocalState,
  signal: AbortSignal,
): Promise<ImageState> {
  if (claim === undefined && !isRunning) return image;
  const target: RestoreTarget =
    claim === undefined ? { kind: "end" } : { kind: "takeover", slot: claim.slot, runs };
  try {
    return await replayFrom(
      replica,
      undefined,
      { image, errorIfTrimmed: undefined },
      target,
      signal,
    );
  } catch (thrown) {
    if (!hasCode(thrown, "TrimmedAway")) throw thrown;
    if (!isRunning) return image;
    return await imageAt({ replica, snapshots }, target, signal);
  }
}

/** The log has not removed or replaced it. It may have grown. */
function isSameFile(before: ImageFile | undefined, after: ImageFile | undefined): boolean {
  if (before?.kind === "append" && after?.kind === "append") return before.size <= after.size;
  return isDeepStrictEqual(before, after);
}

/** A follower may have applied entries that it had not saved yet. */
async function findUnknownFiles(replica: ReplicaDeps, image: ImageState): Promise<Finding[]> {
  return (await listLocalFiles(replica, image))
    .filter(({ path }) => !image.files.has(path))
    .map(({ local }) => ({
      severity: "warning",
      code: "FileUnknown",
      subject: local,
      message: "it is not in the log; the next start removes it",
    }));
}

function error(code: string, subject: string, message: string): Finding {
  return { severity: "error", code, subject, message };
}

function report(findings: readonly Finding[]): VerifyReport {
  const end = { slot: -1, chain: "" };
  return { findings, entries: 0, snapshots: 0, objects: 0, bytes: 0, end };
}
