import { eachParallel } from "../../base/concurrency/each-parallel.ts";
import type { Progress } from "../../replica/disk/progress.ts";
import { fetchDefaults } from "../../replica/disk/table-fetch.ts";
import { contentFault, listedFault, type ObjectFault } from "../../replica/verify/object-fault.ts";
import { backupMissing, isReadable, partsIn } from "../../replica/restore/backup-store.ts";
import type { BackupStore, ListedBackup } from "../../replica/restore/backup-store.ts";

/** The result of `verifyBackups`. */
export interface BackupsReport {
  readonly backups: readonly VerifiedBackup[];
  readonly problems: readonly BackupProblem[];
  /** The number of bytes that were read from the backups' objects. */
  readonly bytes: number;
}

interface VerifiedBackup {
  /** The backup's ID, or undefined for a named backup that can't be read. */
  readonly id: string | undefined;
  readonly names: string[];
  isIntact: boolean;
}

interface BackupProblem {
  readonly key: string;
  readonly message: string;
  /** The IDs of the backups that need the object. */
  readonly backups: string[];
}

/**
 * Downloads and verifies the objects of the selected backup, or of all backups without a
 * `selector`, and reports what is damaged or missing. An object that several backups share is
 * checked once. Changes nothing. Throws `BackupMissing` if there is no backup.
 */
export async function verifyBackups(
  { store, progress }: { readonly store: BackupStore; readonly progress: Progress },
  selector: string | undefined,
  signal: AbortSignal,
): Promise<BackupsReport> {
  const listed =
    selector === undefined
      ? await store.listExpected(signal)
      : [await store.select(selector, signal)];
  const objects = await store.listObjects(signal);
  const faults = new Map<string, ObjectFault | undefined>();
  const report = new Report();
  let bytes = 0;
  let totalBytes = 0;
  const onBytes = (more: number): void => {
    bytes += more;
    progress.report("objects", bytes, totalBytes);
  };

  for (const backup of listed) {
    const snapshot = await store.read(backup.key, signal);
    if (snapshot === undefined) continue;
    const { id } = store.summaryOf(backup, snapshot);
    if (!isReadable(snapshot)) {
      report.add(backup, id, [[backup.key, snapshot.message]]);
      continue;
    }

    const parts = partsIn(snapshot);
    const unread = parts.filter(({ key }) => !faults.has(key));
    totalBytes += unread.reduce((sum, { size }) => sum + size, 0);
    await eachParallel(unread, fetchDefaults.parallelFiles, signal, async (part, inner) => {
      const fault = listedFault(part, objects.get(part.key));
      faults.set(part.key, fault ?? (await contentFault(store.bucket, part, inner, { onBytes })));
    });

    const found = parts.flatMap(({ key }): [string, string][] => {
      const fault = faults.get(key);
      return fault === undefined ? [] : [[key, `The object ${key} ${fault.text}.`]];
    });
    // Don't report the faults of a backup that has expired in the meantime.
    if (found.length === 0 || (await store.bucket.head(backup.key, { signal })) !== undefined) {
      report.add(backup, id, found);
    }
  }

  if (report.backups.length === 0) throw backupMissing(store.bucket, "");
  return { backups: report.backups, problems: [...report.problems.values()], bytes };
}

/** Collects the results of `verifyBackups`, with one entry per backup ID and per faulty object. */
class Report {
  readonly backups: VerifiedBackup[] = [];
  readonly problems = new Map<string, BackupProblem>();

  /**
   * Adds a backup and its faults to the report, merged with any entry for the same ID. `found` has
   * the key and the message for each faulty object.
   */
  add({ name }: ListedBackup, id: string | undefined, found: readonly [string, string][]): void {
    let backup = this.backups.find((each) => id !== undefined && each.id === id);
    if (backup === undefined) {
      backup = { id, names: [], isIntact: true };
      this.backups.push(backup);
    }
    if (name !== undefined) backup.names.push(name);

    for (const [key, message] of found) {
      backup.isIntact = false;
      const problem = this.problems.get(key) ?? { key, message, backups: [] };
      if (id !== undefined && !problem.backups.includes(id)) problem.backups.push(id);
      this.problems.set(key, problem);
    }
  }
}
