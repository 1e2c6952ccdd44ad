import { resolve } from "node:path";
import { MetaMasterError } from "../../base/errors.ts";
import { hasDatabase } from "../../formats/image-state.ts";
import { LocalFolders } from "../../replica/disk/files/local-folders.ts";
import { restoreForMaster } from "../../replica/restore/restore.ts";
import type { RestoreTarget } from "../../replica/restore/restore-target.ts";
import { StateStore } from "../../replica/disk/local-state.ts";
import { openHistory, replicaDeps } from "../../app/open-history.ts";
import { layoutBelow } from "../../replica/disk/files/layout.ts";
import type { System } from "../../app/system.ts";
import { approximateDuration, approximateSize } from "../../config/units.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes } from "../exit-codes.ts";

/** File systems create these. */
const OF_FRESH_VOLUMES: ReadonlySet<string> = new Set(["lost+found", ".snapshot"]);

export interface RestoreOptions {
  readonly to: string;
  readonly slot?: number;
  readonly sequence?: { readonly database: string; readonly sequence: bigint };
  readonly time?: number;
}

export async function restoreCommand(
  context: CommandContext,
  options: RestoreOptions,
): Promise<number> {
  const target = targetOf(options);
  const { config } = await context.config();
  const { system, logger, signal } = context;
  const directory = resolve(options.to);
  const layout = layoutBelow(directory, config);
  checkDatabase(target, layout.databases);
  const folders = new LocalFolders(directory);
  const store = new StateStore(system.fs, folders);
  await checkTarget(directory, config.dataDirectory, store, system);
  const progress = context.progress();
  const startMs = system.clock.monotonicMs();
  const history = await openHistory(config, system, logger, signal);
  try {
    const replica = replicaDeps(history, layout, { system, logger, progress });
    const run = { member: config.member, nonce: "restore", bootId: "restore" };
    const { image, fetchedBytes, reusedBytes, logBytes } = await restoreForMaster(
      { replica, snapshots: history.snapshots, store, run },
      target,
      signal,
    );
    // Without this state, a member that is started on the directory checks it against the log.
    await system.fs.removeTree(folders.root);
    const seconds = (system.clock.monotonicMs() - startMs) / 1000;
    const databases = layout.databases.map(({ name, path }) => ({
      name,
      path,
      sequence: image.sequences.get(name),
      restored: hasDatabase(image, name),
    }));
    const result = {
      directory,
      position: image.position,
      epoch: image.epoch,
      fetchedBytes,
      reusedBytes,
      logBytes,
      seconds,
      databases,
    };
    context.console.result(result, () =>
      [
        `restored to slot ${image.position.slot} (epoch ${image.epoch}) in ${approximateDuration(seconds)}: downloaded ${approximateSize(fetchedBytes + logBytes)}, reused ${approximateSize(reusedBytes)}`,
        ...databases.map(({ name, path, sequence, restored }) =>
          restored
            ? `  ${name}: ${path}, up to sequence ${sequence ?? "-"}`
            : `  ${name}: not restored, because the log doesn't have it at this slot`,
        ),
      ].join("\n"),
    );
    const missing = databases.filter(({ restored }) => !restored).map(({ name }) => name);
    // An earlier target may be before the master created a database.
    if (target.kind === "end" && missing.length > 0) throw notInLog(missing);
    return exitCodes.ok.code;
  } finally {
    progress.end();
    await history.store.single.close();
  }
}

function notInLog(names: readonly string[]): MetaMasterError {
  return new MetaMasterError("HistoryMissing", `The log has no database ${names.join(" or ")}.`, {
    hint: "Check that `databases` has the cluster's names, and the paths that the master opens. Any other databases were restored.",
  });
}

function targetOf({ slot, sequence, time }: RestoreOptions): RestoreTarget {
  const given = [slot, sequence, time].filter((each) => each !== undefined);
  if (given.length > 1) {
    throw new MetaMasterError("UsageInvalid", "--slot, --sequence and --time can't be combined.", {
      hint: "Choose one of them, or none to restore the newest state.",
    });
  }
  if (slot !== undefined) return { kind: "slot", slot };
  if (sequence !== undefined) return { kind: "sequence", ...sequence };
  return time === undefined ? { kind: "end" } : { kind: "time", wallMs: time };
}

/** With an unknown database no entry would be beyond the target, and everything would be restored. */
function checkDatabase(
  target: RestoreTarget,
  databases: readonly { readonly name: string }[],
): void {
  if (target.kind !== "sequence" || databases.some(({ name }) => name === target.database)) return;
  throw new MetaMasterError("UsageInvalid", `--sequence: unknown database ${target.database}.`, {
    hint: `The configuration has ${databases.map(({ name }) => name).join(", ")}.`,
  });
}

/** The directory must be new, empty, or left by an interrupted restore. */
async function checkTarget(
  directory: string,
  dataDirectory: string,
  store: StateStore,
  { fs }: System,
): Promise<void> {
  const inData =
    `${directory}/`.startsWith(`${dataDirectory}/`) ||
    `${dataDirectory}/`.startsWith(`${directory}/`);
  if (inData) throw notEmpty(directory, "it overlaps with the member's data directory");
  const stat = await fs.stat(directory);
  if (stat === undefined) return;
  if (stat.kind !== "directory") throw notEmpty(directory, "it is not a directory");
  const entries = (await fs.list(directory)).filter(({ name }) => !OF_FRESH_VOLUMES.has(name));
  if (entries.length === 0) return;
  const found = await store.read();
  if (found.found === "state" && found.state.role === "restoring") return;
  throw notEmpty(directory, `it already contains ${entries[0]?.name ?? "files"}`);
}

function notEmpty(directory: string, why: string): MetaMasterError {
  return new MetaMasterError("TargetNotEmpty", `Can't restore to ${directory}: ${why}.`, {
    details: { path: directory },
  });
}
