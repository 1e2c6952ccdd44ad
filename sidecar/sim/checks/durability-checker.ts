import { messageOf } from "../../src/base/errors.ts";
import { ManualClock } from "../../src/base/testing/test-clock.ts";
import type { Entry, EntryHeader } from "../../src/log/format/entry.ts";
import type { Draft } from "../../src/log/log-types.ts";
import { LocalFolders } from "../../src/replica/disk/files/local-folders.ts";
import { FileTail } from "../../src/member/tail/file-tail.ts";
import { unloggedEntries } from "../../src/member/tail/named-tails.ts";
import { Disk } from "../environment/disk.ts";
import { Scheduler } from "../environment/scheduler.ts";
import { SimulatedFileSystem } from "../environment/sim-file-system.ts";
import { SimulatedProcess } from "../environment/sim-process.ts";
import { dataDirectory } from "../profile.ts";
import { Trace } from "../trace.ts";
import { ReferenceFileSet, type ReplicatedFiles } from "./reference-file-set.ts";
import type { TailChecker } from "./tail-checker.ts";
import { rowsOf, type UndoCheckerDeps } from "./undo-checker.ts";
import { Violation } from "./violation.ts";

const AT_ONCE = { slowShare: 0, slowMsMax: 0, watchDelayMsMax: 0, watchLostShare: 0 };
const folders = new LocalFolders(dataDirectory);

export interface DurabilityCheckerDeps extends UndoCheckerDeps {
  readonly tailChecker: TailChecker;
  readonly tailBytes: number;
  readonly checkedShare: number;
  readonly disksOf: (member: string) => readonly Disk[];
}

/**
 * For a sample of the barriers, at the moment of their success: the log has the row, or the log and
 * the synced bytes of either named tail do. Only complete groups count.
 */
export async function checkDurable(
  deps: DurabilityCheckerDeps,
  epoch: number,
  row: number,
): Promise<void> {
  const { logChecker, tailChecker, random } = deps;
  const last = logChecker.slot(logChecker.lastSlot);
  if (!random.chance(deps.checkedShare) || logChecker.isDeleted) return;
  if (last?.entry.header.epoch !== epoch) return;
  const { header } = last.entry;
  const check = (files: ReplicatedFiles, where: string): void => {
    const { length } = rowsOf(files, deps);
    if (length >= row) return;
    const what = `row ${row} is acknowledged, and slot ${header.slot} ${where} has ${length} rows`;
    throw new Violation("AcknowledgedRowsAreDurable", what);
  };
  if (header.successor?.tails === undefined) {
    if (!tailChecker.acceptedSlots.has(header.slot - 1)) check(last.files, "alone");
    return;
  }
  const open = openGroup(deps);
  const objectOf = (key: string): Uint8Array | undefined => logChecker.objectAt(key);
  await Promise.all(
    tailChecker.intactOwners(header).map(async (owner) => {
      // One machine with this name has confirmed the pieces. A clone of its disk has the same ID,
      // and lacks those that came later.
      const tries = deps.disksOf(owner).map(async (disk) => {
        const rest = await syncedRest(deps, disk, owner, header);
        const effective = rest.length === 0 ? [] : [...open, ...rest];
        const operations = effective.flatMap((each) => each.operations);
        check(ReferenceFileSet.after(last.files, operations, objectOf), "with this tail");
      });
      await Promise.any(tries).catch(({ errors }: AggregateError) => {
        const what = `the synced tail of ${owner} is of no use: ${errors.map(messageOf).join(" ")}`;
        throw new Violation("AcknowledgedRowsAreDurable", what);
      });
    }),
  );
}

/** Returns the entries of a group that has begun in the log, and that a tail may complete. */
function openGroup({ logChecker }: DurabilityCheckerDeps): Entry[] {
  const open: Entry[] = [];
  for (let slot = logChecker.lastSlot; slot > logChecker.lastClaim; slot--) {
    const entry = logChecker.slot(slot)?.entry;
    if (entry?.header.kind !== "wal" && entry?.header.kind !== "checkpoint") continue;
    if (!entry.header.more) break;
    open.unshift(entry);
  }
  return open;
}

/** What would take effect if the owner appended its tail after a power failure right now. */
async function syncedRest(
  { tailBytes, random }: DurabilityCheckerDeps,
  original: Disk,
  owner: string,
  header: EntryHeader,
): Promise<Draft[]> {
  const disk = new Disk(0n, () => 0);
  disk.makeDirectory(folders.tail);
  for (const { name } of original.exists(folders.tail) ? original.list(folders.tail) : []) {
    const path = `${folders.tail}/${name}`;
    disk.append(disk.create(path), original.file(path).data.synced());
  }
  const process = new SimulatedProcess(new Scheduler(), "a check");
  const fs = new SimulatedFileSystem(disk, process, random, AT_ONCE);
  const logger = new Trace(() => 0).logger(owner);
  const tail = new FileTail(folders, tailBytes, { fs, clock: new ManualClock(), random, logger });
  const entries: Draft[] = [];
  for await (const entry of unloggedEntries(tail, owner, header)) entries.push(entry);
  return entries.slice(0, entries.findLastIndex(({ more }) => !more) + 1);
}
