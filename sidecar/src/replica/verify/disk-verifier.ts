import { sizeOf } from "../disk/database/consistency.ts";
import { findFileFault } from "../disk/file-fault.ts";
import type { ReplicaDeps } from "../disk/replica-deps.ts";
import { Notify, sleepOrNotified } from "../../base/concurrency/notify.ts";
import { hasCode, messageOf } from "../../base/errors.ts";
import { runTask, type Round, type Task } from "../../base/concurrency/run-task.ts";
import type { Problems } from "../../base/problems.ts";
import { MIB, type ReplicatedPath } from "../../log/format/entry.ts";
import type { VerifiedDisk } from "../disk/verified-disk.ts";

export interface DiskVerifierConfig {
  readonly bytesPerSecond: number;
  /**
   * The time from the start of one pass over all files to the start of the next. A large disk is
   * read faster than `bytesPerSecond` to finish in time.
   */
  readonly passMs: number;
  /** The time between two comparisons of the files' sizes, which read no content. */
  readonly sizesMs: number;
}

/** The default pace, at which verifying 1 GiB takes a little more than two minutes. */
export const diskVerifierDefaults: DiskVerifierConfig = {
  bytesPerSecond: 8 * MIB,
  passMs: 24 * 3_600_000,
  sizesMs: 60_000,
};

/** What a member knows about damage on its disk. */
export interface DiskVerification {
  /** When the last complete pass over all files ended, in milliseconds since 1970. */
  readonly completedWallMs: number | undefined;
  /** Files that are damaged and not repaired yet. */
  readonly damaged: readonly ReplicatedPath[];
  /** How many files were repaired since the process started. */
  readonly repaired: number;
}

/** The progress of one pass over all files, as it is saved on the disk. */
interface Pass {
  readonly startedWallMs: number;
  /**
   * The last file that was read, in the order of the paths. Undefined if no pass is in progress.
   */
  readonly through: ReplicatedPath | undefined;
  readonly completedWallMs: number | undefined;
}

/** How often a pass is saved, so that a restart continues it. */
const SAVE_MS = 300_000;
/**
 * How long the task may show no progress before it counts as stalled. That is long, because a
 * suspect file is read in one go, and may be downloaded.
 */
const CONFIRM_MS_MAX = 600_000;

/**
 * Reads all files on the disk once in `passMs` and compares them with the log, to find damage
 * before the file is needed. A role change or a restart doesn't interrupt a pass. Files that are
 * missing or cut short are found sooner.
 */
export class DiskVerifier {
  readonly #config: DiskVerifierConfig;
  readonly #deps: ReplicaDeps;
  readonly #changed = new Notify();
  readonly #suspects = new Set<ReplicatedPath>();
  #disk: VerifiedDisk | undefined;
  #pass: Pass = { startedWallMs: 0, through: undefined, completedWallMs: undefined };
  #savedMs = -Infinity;
  #sizesComparedMs = 0;

  constructor(config: DiskVerifierConfig, deps: ReplicaDeps) {
    this.#config = config;
    this.#deps = deps;
  }

  /**
   * Returns when the last pass was completed, which files are damaged, and how many were repaired.
   */
  get status(): DiskVerification {
    const { paths, repaired } = this.#deps.damage;
    return { completedWallMs: this.#pass.completedWallMs, damaged: paths, repaired };
  }

  /**
   * Sets the disk to verify, and wakes the verifier. Call it whenever the role changes. Pass
   * undefined to pause while the files can't be compared.
   */
  use(disk: VerifiedDisk | undefined): void {
    this.#disk = disk;
    this.#changed.notify();
  }

  /** Queues a file to be checked before all others, and wakes the verifier. */
  suspect(path: ReplicatedPath): void {
    if (this.#suspects.has(path)) return;
    this.#suspects.add(path);
    this.#changed.notify();
  }

  /**
   * Queues the tables and blob files that the master's failure message mentions to be checked
   * first, and makes the next pass due at once. Damage may have caused the failure, and the check
   * before a restart reads only a few tables.
   */
  verifyAfterMasterFailure(reason: string): void {
    const names = new Set(reason.match(/\d+\.(sst|blob)/g));
    for (const path of this.#disk?.fileSet.files.keys() ?? []) {
      if (names.has(path.slice(path.lastIndexOf("/") + 1))) this.#suspects.add(path);
    }
    this.#pass = { ...this.#pass, startedWallMs: this.#deps.clock.wallMs() - this.#config.passMs };
    this.#changed.notify();
  }

  /**
   * Verifies the files until `signal` aborts, continuing a saved pass. Pauses while `use` has set
   * no disk, or damage is known. Reports damaged files to `KnownDamage`, and its own failures to
   * `problems`.
   */
  async run(problems: Problems, signal: AbortSignal): Promise<void> {
    const { clock, damage } = this.#deps;
    const { sizesMs } = this.#config;
    let since = 0;
    let waitMs = 0;
    const task: Task = {
      source: "Verification",
      name: "verify the files",
      work: async (round) => {
        since = this.#changed.count;
        waitMs = sizesMs;
        const disk = damage.error === undefined ? this.#disk : undefined;
        if (disk === undefined) return;
        try {
          await this.#confirmSuspects(disk, signal);
          const dueInMs = this.#nextPassInMs();
          // A pass over no files would verify nothing, and delay the first one that does.
          if (dueInMs <= 0 && !hasFiles(disk)) return;
          if (dueInMs <= 0) await this.#verify(disk, round, signal);
          waitMs = Math.min(dueInMs, sizesMs);
        } catch (error) {
          // The files of an earlier role may be gone.
          if (this.#disk === disk) throw error;
        }
      },
      pause: async () => {
        if (waitMs > 0) {
          await sleepOrNotified(clock, waitMs, { notify: this.#changed, since }, signal);
        }
      },
      stalledMs: CONFIRM_MS_MAX,
    };

    this.#sizesComparedMs = clock.monotonicMs();
    await this.#loadPass();
    await runTask(task, { ...this.#deps, problems }, signal);
  }

  /**
   * Returns the milliseconds until the next pass, or at most 0 if one is due or in progress. A pass
   * is also due if the last one started in the future, because the wall clock may have been wrong.
   */
  #nextPassInMs(): number {
    const { startedWallMs, through } = this.#pass;
    const sinceMs = this.#deps.clock.wallMs() - startedWallMs;
    return through !== undefined || sinceMs < 0 ? 0 : this.#config.passMs - sinceMs;
  }

  /**
   * Continues or starts a pass: reads the files at a limited rate, reports damage, and saves the
   * progress from time to time. Returns early if the member changes its role or damage is known.
   */
  async #verify(disk: VerifiedDisk, round: Round, signal: AbortSignal): Promise<void> {
    const { clock, logger, damage } = this.#deps;
    const { bytesPerSecond, passMs } = this.#config;
    const { completedWallMs } = this.#pass;
    if (this.#pass.through === undefined) {
      this.#pass = { startedWallMs: clock.wallMs(), through: "", completedWallMs };
    }

    const files = [...disk.fileSet.files].toSorted(([left], [right]) => (left < right ? -1 : 1));
    const bytes = files.reduce((sum, [, file]) => sum + (sizeOf(file) ?? 0), 0);
    const bytesPerMs = Math.max(bytesPerSecond / 1000, bytes / passMs);
    const pace = (read: number): Promise<void> => {
      round.progressed();
      return clock.sleep(read / bytesPerMs, signal);
    };

    for (const [path, file] of files) {
      if (path <= (this.#pass.through ?? "")) continue;
      const fault = await findFileFault(this.#deps, [path, file], signal, pace);
      if (fault !== undefined) this.#suspects.add(path);
      await this.#confirmSuspects(disk, signal);
      if (this.#disk !== disk || damage.error !== undefined) return;
      this.#pass = { ...this.#pass, through: path };
      if (clock.monotonicMs() - this.#savedMs >= SAVE_MS) await this.#savePass();
      round.succeeded();
    }

    this.#pass = { ...this.#pass, through: undefined, completedWallMs: clock.wallMs() };
    await this.#savePass();
    logger.debug({ files: files.length, bytes }, `Verified all ${files.length} files`);
  }

  /** Marks the files that are missing or too short as suspects, at most once per `sizesMs`. */
  async #compareSizesIfDue(disk: VerifiedDisk): Promise<void> {
    const { fs, clock, layout } = this.#deps;
    if (clock.monotonicMs() - this.#sizesComparedMs < this.#config.sizesMs) return;
    this.#sizesComparedMs = clock.monotonicMs();
    for (const [path, file] of disk.fileSet.files) {
      const stat = await fs.stat(layout.toLocal(path));
      if (stat === undefined || stat.size < (sizeOf(file) ?? 0)) this.#suspects.add(path);
    }
  }

  /**
   * Compares the files' sizes if that is due, and then has `disk` check each suspect file and
   * report real damage. Stops if the member's role changes.
   */
  async #confirmSuspects(disk: VerifiedDisk, signal: AbortSignal): Promise<void> {
    await this.#compareSizesIfDue(disk);
    for (const path of this.#suspects) {
      if (this.#disk !== disk) return;
      await disk.confirm(path, signal);
      this.#suspects.delete(path);
    }
  }

  /**
   * Loads the saved progress into `#pass`. If it is missing or unreadable, verification starts
   * over.
   */
  async #loadPass(): Promise<void> {
    const { fs, folders, logger } = this.#deps;
    try {
      const text = Buffer.from(await fs.readFile(folders.verified, 65_536)).toString();
      const found: unknown = JSON.parse(text);
      const [started, through, completed] = ["startedWallMs", "through", "completedWallMs"].map(
        (name): unknown => Reflect.get(Object(found), name),
      );
      this.#pass = {
        startedWallMs: typeof started === "number" ? started : 0,
        through: typeof through === "string" ? through : undefined,
        completedWallMs: typeof completed === "number" ? completed : undefined,
      };
    } catch (error) {
      if (hasCode(error, "FileNotFound")) return;
      logger.warn(
        { err: error },
        `Can't read when the files were verified, starting again: ${messageOf(error)}`,
      );
    }
  }

  /** Writes the progress of the pass to the disk, so that a restart can continue it. */
  async #savePass(): Promise<void> {
    const { fs, folders, clock } = this.#deps;
    await fs.writeFileAtomic(folders.verified, Buffer.from(`${JSON.stringify(this.#pass)}\n`));
    this.#savedMs = clock.monotonicMs();
  }
}

function hasFiles({ fileSet }: VerifiedDisk): boolean {
  return [...fileSet.files.values()].some(({ kind }) => kind !== "directory");
}
