import { dirname } from "node:path";
import { undoIn, type Undo } from "../../src/log/format/undos.ts";
import { layoutOf } from "../cluster/machine-layout.ts";
import { Disk } from "../environment/disk.ts";
import type { SeededRandom } from "../environment/seeded-random.ts";
import { Workload, type WorkloadConfig } from "../master/workload.ts";
import { localPath } from "./disk-checker.ts";
import type { LogChecker } from "./log-checker.ts";
import { bytesOf, type ReplicatedFiles } from "./reference-file-set.ts";
import type { RowChecker } from "./row-checker.ts";
import { Violation } from "./violation.ts";

export interface UndoCheckerDeps {
  readonly logChecker: LogChecker;
  readonly rowChecker: RowChecker;
  readonly workload: WorkloadConfig;
  readonly random: SeededRandom;
}

/**
 * Checks each undo in the log: it leads to exactly the files of its target, and names a slot with
 * exactly the files that it has removed. From then on every master must find the target's rows.
 */
export class UndoChecker {
  readonly undos: Undo[] = [];
  readonly #deps: UndoCheckerDeps;
  #checked = -1;

  constructor(deps: UndoCheckerDeps) {
    this.#deps = deps;
  }

  /** Call it after every event. */
  check(): void {
    const { logChecker, rowChecker } = this.#deps;
    while (this.#checked < logChecker.lastSlot) {
      const entry = logChecker.slot(++this.#checked)?.entry;
      const last = this.undos.at(-1);
      if (entry?.header.epoch === last?.epoch && entry?.header.kind !== "release") {
        throw new Violation("UndoEndsItsEpoch", `slot ${this.#checked} follows an undo`);
      }
      const undo = entry && undoIn(entry);
      if (undo === undefined) continue;
      this.undos.push(undo);
      this.#compare(undo.at, undo.slot);
      this.#compare(undo.at - 1, undo.replaced);
      rowChecker.undone(undo.epoch, rowsOf(logChecker.filesAt(undo.slot), this.#deps));
    }
  }

  #compare(slot: number, other: number): void {
    const { logChecker } = this.#deps;
    const left = logChecker.filesAt(slot);
    const right = logChecker.filesAt(other);
    for (const name of new Set([...left.keys(), ...right.keys()])) {
      const one = left.get(name);
      const two = right.get(name);
      if (one && two && Buffer.compare(bytesOf(one), bytesOf(two)) === 0) continue;
      throw new Violation("UndoIsExact", `${name} differs between slots ${slot} and ${other}`);
    }
  }
}

/** The rows that a master would find in these files. */
export function rowsOf(
  files: ReplicatedFiles,
  { workload, random, rowChecker }: UndoCheckerDeps,
): readonly string[] {
  const disk = new Disk(0n, () => 0);
  for (const [name, file] of files) {
    const path = localPath(layoutOf(workload), name);
    disk.makeDirectory(file.kind === "directory" ? path : dirname(path));
    if (file.kind !== "directory") disk.append(disk.create(path), bytesOf(file));
  }
  const deps = { disk, random, rowChecker, who: "the target", epoch: 0, reopens: true };
  return new Workload(workload, deps).readRows();
}
