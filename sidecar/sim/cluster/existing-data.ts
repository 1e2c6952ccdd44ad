import { TRIAL_FILE } from "../../src/replica/disk/files/check-directories.ts";
import type { Disk } from "../environment/disk.ts";
import { RowChecker } from "../checks/row-checker.ts";
import type { Step } from "../master/model-files.ts";
import { Workload, type WorkloadConfig } from "../master/workload.ts";
import { SeededRandom } from "../environment/seeded-random.ts";
import { Violation } from "../checks/violation.ts";

/** Databases that exist before the cluster does. */
export interface ExistingData {
  readonly rows: readonly string[];
  /** Content of every file, by path. */
  readonly files: ReadonlyMap<string, Uint8Array>;
}

/**
 * Runs a master without a sidecar for a number of steps, then kills it. All its files are synced.
 */
export function runMasterAlone(
  disk: Disk,
  config: WorkloadConfig,
  random: SeededRandom,
  who: string,
  steps: number,
): ExistingData {
  const rowChecker = new RowChecker();
  const parts = { disk, rowChecker, who: `${who}-before`, epoch: 0, reopens: true };
  const workload = new Workload(config, { ...parts, random: random.stream("workload") });
  run(workload.open());
  let writing: Step = workload.write();
  let working: Step = workload.job();
  for (let step = 0; step < steps; step++) {
    if (random.chance(0.6)) {
      if (writing?.next().done === true) writing = workload.write();
    } else if (working?.next().done === true) {
      working = workload.job();
    }
  }
  const rows = new Workload(config, { ...parts, random: random.stream("look") }).readRows();
  disk.syncAll();
  return { rows, files: filesBelow(disk, config.dataDirectory) };
}

/** Throws unless every file is as it was. */
export function checkUnchanged(
  who: string,
  disk: Disk,
  directory: string,
  data: ExistingData,
): void {
  const now = filesBelow(disk, directory);
  const bad = (what: string): Violation =>
    new Violation("ForeignDataIsUntouched", `${who}: ${what}`);
  for (const [path, bytes] of data.files) {
    const found = now.get(path);
    if (found === undefined) throw bad(`${path} was deleted`);
    if (Buffer.compare(found, bytes) !== 0) throw bad(`${path} was changed`);
  }
  for (const path of now.keys()) if (!data.files.has(path)) throw bad(`${path} was added`);
}

/** Without MetaMaster's own folder, and the empty file with which it tries each directory. */
function filesBelow(disk: Disk, directory: string): Map<string, Uint8Array> {
  const found = new Map<string, Uint8Array>();
  const walk = (folder: string): void => {
    for (const { name, kind } of disk.list(folder)) {
      const path = `${folder}/${name}`;
      if (name === ".metamaster" || name === TRIAL_FILE) continue;
      if (kind === "directory") walk(path);
      else found.set(path, disk.file(path).data.view().slice());
    }
  };
  walk(directory);
  return found;
}

function run(work: Step): void {
  for (const _ of work);
}
