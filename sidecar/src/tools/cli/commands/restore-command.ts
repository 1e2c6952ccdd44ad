import { resolve } from "node:path";
import { GOING_BACK_WARNING } from "../../../../../api/src/going-back.ts";
import { MetaMasterError } from "../../../base/errors.ts";
import { databaseName } from "../../../log/format/database-name.ts";
import { cursorOf } from "../../changes/change-cursor.ts";
import { LocalFolders } from "../../../replica/disk/files/local-folders.ts";
import { restoreForMaster } from "../../../replica/restore/restore.ts";
import type { RestoreTarget } from "../../../replica/restore/restore-target.ts";
import { findShortfall, shortfallText } from "../../../replica/restore/time-shortfall.ts";
import { StateStore } from "../../../replica/disk/local-state.ts";
import { layoutOf } from "../../../runtime/app/layer-config.ts";
import { openRestoreSource } from "../../../runtime/app/open-backups.ts";
import { replicaDeps } from "../../../runtime/app/open-history.ts";
import type { ReplicaDeps } from "../../../replica/disk/replica-deps.ts";
import { wallTimeOf } from "../../../log/log-positions.ts";
import type { SnapshotReader } from "../../../log/log-types.ts";
import type { System } from "../../../runtime/app/system.ts";
import { realPath } from "../../../runtime/config/real-path.ts";
import { approximateDuration, approximateSize } from "../../../runtime/config/units.ts";
import { recordDamageAndRethrow } from "../../backup/damage-records.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes } from "../exit-codes.ts";
import { pastWallMs, type Moment } from "../option-parsers.ts";
import { removeRestoreFiles } from "../../../replica/disk/files/own-folders.ts";

/** The names that file systems create on a new volume. A directory with only these is empty. */
const FRESH_VOLUME_ENTRIES: ReadonlySet<string> = new Set(["lost+found", ".snapshot"]);

/** The marker in a directory's state file which shows that this command wrote it, not a member. */
const RESTORE_RUN = "restore";

/** The parsed options of `metamaster restore --to`. */
export interface RestoreOptions {
  readonly to: string;
  readonly slot?: number;
  readonly time?: Moment;
  readonly backup?: string;
  readonly allowStale?: boolean;
}

/**
 * Runs `metamaster restore --to`, and returns its exit code. It restores the newest state, a slot,
 * a time or a backup into a new directory, or continues an interrupted restore there. After
 * restoring the newest state, it throws `HistoryMissing` if that has no database or lacks a
 * configured one.
 */
export async function restoreCommand(
  context: CommandContext,
  options: RestoreOptions,
): Promise<number> {
  const wanted = {
    selector: options.backup,
    target: targetOf(options, context.system.clock.wallMs()),
    allowStale: options.allowStale,
  };
  const { config } = await context.config();
  const { system, logger, signal } = context;
  const directory = resolve(options.to);
  // Ignore the setting `exclude`, because a person who restores wants every file in the log.
  const layout = { dataDirectory: directory, exclude: [], databases: [] };
  const folders = new LocalFolders(directory);
  const store = new StateStore(system.fs, folders);
  await checkTarget(directory, config.dataDirectory, store, system);

  logger.warn({}, GOING_BACK_WARNING);
  const progress = context.progress();
  const startMs = system.clock.monotonicMs();
  const { history, target } = await openRestoreSource(config, wanted, context, signal);
  try {
    const replica = replicaDeps(history, layout, { system, logger, progress });
    const run = { member: config.member, nonce: RESTORE_RUN, bootId: "restore" };
    const { fileSet, fetchedBytes, reusedBytes, logBytes } = await restoreForMaster(
      { replica, snapshots: history.snapshots, store, run },
      target,
      signal,
    ).catch(recordDamageAndRethrow(history.store.retrying, signal));
    const time =
      target.kind === "backup"
        ? new Date(target.snapshot.wallTimeMs).toISOString()
        : await readSlotTime(fileSet.position.slot, replica, history.snapshots, signal);
    const shortfall = await findShortfall(replica.reader, target, fileSet.position.slot, signal);
    // Remove the restore's state, so that a member that starts on the directory checks it against
    // the log.
    await removeRestoreFiles(system.fs, folders);

    const seconds = (system.clock.monotonicMs() - startMs) / 1000;
    const databases = replica.layout
      .databasesOf(fileSet.files)
      .map(({ name, path }) => ({ name, path, sequence: fileSet.sequences.get(name) }));
    const result = {
      directory,
      position: fileSet.position,
      cursor: cursorOf(fileSet.position),
      epoch: fileSet.epoch,
      time,
      shortfall,
      fetchedBytes,
      reusedBytes,
      logBytes,
      seconds,
      databases,
    };
    const timeSuffix = time === undefined ? "" : `, ${time}`;
    context.console.result(result, () =>
      [
        `restored to slot ${fileSet.position.slot} (epoch ${fileSet.epoch}${timeSuffix}) in ${approximateDuration(seconds)}: downloaded ${approximateSize(fetchedBytes + logBytes)}, reused ${approximateSize(reusedBytes)}`,
        ...databases.map(({ path, sequence }) => `  ${path}, up to sequence ${sequence ?? "-"}`),
        ...(databases.length === 0 ? ["  The log has no database at this slot."] : []),
        ...(shortfall === undefined ? [] : [shortfallText(shortfall)]),
        `For later changes: metamaster changes --after ${result.cursor}`,
      ].join("\n"),
    );

    const missing = layoutOf(config).databases.filter(
      (path) => !databases.some(({ name }) => name === databaseName(path)),
    );
    // Only the newest state must have all databases. An earlier one may predate their creation.
    if (target.kind === "end" && (databases.length === 0 || missing.length > 0)) {
      throw databaseMissingError(missing);
    }
    return exitCodes.ok.code;
  } finally {
    progress.end();
    await history.store.once.close();
  }
}

/**
 * Reads the time of a slot from the bucket, in ISO 8601. Returns undefined if the slot has neither
 * a readable entry nor a snapshot.
 */
export async function readSlotTime(
  slot: number,
  { reader }: ReplicaDeps,
  snapshots: SnapshotReader,
  signal: AbortSignal,
): Promise<string | undefined> {
  if (slot < 0) return undefined;
  const wallTimeMs = await wallTimeOf(reader, snapshots, slot, signal);
  return wallTimeMs === undefined ? undefined : new Date(wallTimeMs).toISOString();
}

/**
 * Builds the error for a log that lacks the databases `paths`, or has none if the list is empty.
 */
function databaseMissingError(paths: readonly string[]): MetaMasterError {
  const which = paths.length === 0 ? "" : ` ${paths.join(" or ")}`;
  return new MetaMasterError("HistoryMissing", `The log has no database${which}.`, {
    hint: "Check that the master writes to the paths in `dataDirectory` and `databases`. All other files were restored.",
  });
}

/**
 * Returns the point in the log that `--slot` or `--time` selects, and otherwise the end of the log,
 * also with `--backup`. Throws `UsageInvalid` if more than one of the three is given, or if the
 * time is in the future.
 */
export function targetOf(
  { slot, time, backup }: Omit<RestoreOptions, "to">,
  nowMs: number,
): RestoreTarget {
  const given = [slot, time, backup].filter((each) => each !== undefined);
  if (given.length > 1) {
    throw new MetaMasterError("UsageInvalid", "--slot, --time and --backup can't be combined.", {
      hint: "Choose one of them, or none to restore the newest state.",
    });
  }
  const wallMs = time && pastWallMs("--time", time, nowMs);
  if (slot !== undefined) return { kind: "slot", slot };
  return wallMs === undefined ? { kind: "end" } : { kind: "time", wallMs };
}

/**
 * Throws `TargetNotEmpty` unless `directory` is new, empty, or left by an interrupted restore. It
 * also must not overlap with the data directory.
 */
async function checkTarget(
  directory: string,
  dataDirectory: string,
  store: StateStore,
  { fs }: System,
): Promise<void> {
  // The configuration has already resolved the symbolic links in `dataDirectory`.
  const target = `${realPath(directory)}/`;
  const data = `${dataDirectory}/`;
  const inData = target.startsWith(data) || data.startsWith(target);
  if (inData) throw targetNotEmptyError(directory, "it overlaps with the member's data directory");

  const stat = await fs.stat(directory);
  if (stat === undefined) return;
  if (stat.kind !== "directory") throw targetNotEmptyError(directory, "it is not a directory");
  const entries = (await fs.list(directory)).filter(({ name }) => !FRESH_VOLUME_ENTRIES.has(name));
  if (entries.length === 0) return;

  const { tail, version1Tail } = new LocalFolders(directory);
  if (((await fs.stat(tail)) ?? (await fs.stat(version1Tail))) !== undefined) {
    throw targetNotEmptyError(
      directory,
      "it has a member's tail, which may hold acknowledged writes",
    );
  }
  const found = await store.read();
  const state = found.found === "state" ? found.state : undefined;
  // The role alone isn't enough, because a member's directory has it too while that member
  // restores.
  if (state?.role === "restoring" && state.runs.includes(RESTORE_RUN)) return;
  throw targetNotEmptyError(directory, `it already contains ${entries[0]?.name ?? "files"}`);
}

function targetNotEmptyError(directory: string, why: string): MetaMasterError {
  return new MetaMasterError("TargetNotEmpty", `Can't restore to ${directory}: ${why}.`, {
    details: { path: directory },
  });
}
