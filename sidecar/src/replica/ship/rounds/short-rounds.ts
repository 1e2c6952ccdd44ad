/**
 * A short round ships plain WAL: new records that depend on no other change. It measures the
 * witnesses of the last survey, reads and checks the new bytes, and hands them to the log writer.
 * Nothing in between waits, so no other part of the sidecar can run.
 *
 * A short round reports nothing and repairs nothing. On any doubt it gives up the survey's permit.
 * The next survey then meets the same thing, and knows what to do.
 */
import { assert } from "../../../base/assert.ts";
import type { Clock } from "../../../base/clock.ts";
import type { FileSystem } from "../../../base/file-system.ts";
import type { Operation, SequenceRange } from "../../../log/format/entry.ts";
import type { Draft } from "../../../log/log-types.ts";
import { addChunk, appendOf, sequencesOf, type AppendWalDeps } from "../append/add-chunk.ts";
import { appendGroup, EntryBatcher } from "../append/entry-batcher.ts";
import type { RequiredCheckpoint } from "../checkpoint/required-checkpoint.ts";
import type { Cut } from "../source/cut.ts";
import type { CutFindings, MasterFiles } from "../source/master-files.ts";
import type { WalChunk, WalPart } from "../source/wal-file.ts";
import { Witnesses, type LiveWal } from "./witnesses.ts";

/**
 * The most that a short round reads and checks in the main thread, which takes under 1 ms. With the
 * overhead of each WAL, it also keeps a draft within the sequence ranges that an entry can have.
 */
const ROUND_BYTES_MAX = 256 * 1024;

export interface ShortRoundsDeps extends AppendWalDeps {
  readonly fs: FileSystem;
  readonly clock: Clock;
  readonly files: MasterFiles;
  readonly required: RequiredCheckpoint;
}

/** What a survey allows: short rounds may continue its cut. */
interface Permit {
  readonly witnesses: Witnesses;
  /** The `RequiredCheckpoint.version` of the survey. */
  readonly requirement: number;
  /** The monotonic time at which the next survey is due. */
  readonly untilMs: number;
}

/** Checked records of one database, with their bytes. */
interface Records {
  readonly database: string;
  readonly chunk: WalChunk;
  readonly part: WalPart;
}

/** How a short round has ended. After `Doubt`, nothing was sent, and a survey is needed. */
export type ShortOutcome = "Sent" | "Unchanged" | "Doubt";

/** Ships all plain WAL, to the tails or to the bucket. */
export class ShortRounds {
  readonly #deps: ShortRoundsDeps;
  #permit: Permit | undefined;
  /** The findings of the last survey, as the short rounds since have left them. */
  findings: CutFindings = { absent: undefined, unprotectedFiles: [] };

  constructor(deps: ShortRoundsDeps) {
    this.#deps = deps;
  }

  /** Returns the witnesses while a permit is valid, and otherwise undefined. */
  get witnesses(): Witnesses | undefined {
    const { required, files, clock } = this.#deps;
    const permit = this.#permit;
    if (permit?.requirement !== required.version || files.extraFiles.isPlanWanted) return undefined;
    return clock.monotonicMs() < permit.untilMs ? permit.witnesses : undefined;
  }

  /**
   * Permits short rounds until the monotonic time `untilMs`, unless the cut has no witnesses. Call
   * it as soon as a survey has shipped all of this cut.
   */
  permit(cut: Cut, untilMs: number): void {
    const { fs, required, files } = this.#deps;
    const others = required.cause === undefined ? files.restingFiles(cut) : undefined;
    const witnesses = others && Witnesses.of(fs, { cut, databases: files.databases, others });
    this.#permit = witnesses && { witnesses, requirement: required.version, untilMs };
  }

  /** Ends the permit, so that the next round is a survey. */
  revoke(): void {
    this.#permit = undefined;
  }

  /** Runs one short round. After `Doubt` or an error, the caller must revoke the permit. */
  run(): ShortOutcome {
    const grown = this.witnesses?.takeCut();
    if (grown === undefined || !this.#fitOneDraft(grown)) return "Doubt";

    const records: Records[] = [];
    for (const wal of grown) {
      if (!this.#check(wal)) return "Doubt";
      const chunk = wal.file.checkedChunk;
      // The new bytes may be only the start of a record.
      if (chunk === undefined) continue;
      assert(chunk.kept !== undefined, "a short round has lost the bytes that it has read");
      records.push({ database: wal.database.name, chunk, part: chunk.kept });
    }
    if (records.length === 0) return "Unchanged";

    if (!this.#deps.appendQueue.appendNow(draftOf(records))) return "Doubt";
    for (const { file } of grown) file.markChunkShipped();
    this.#recordShipped(records);
    // The records may have skipped the sequence numbers of rows that are only in memory.
    if (grown.some(({ database }) => database.hasUnloggedRows)) {
      this.findings = this.#deps.files.findings;
    }
    return "Sent";
  }

  /**
   * Reads the new bytes of a WAL, and checks their checksums, their sequence numbers and the
   * database's history. Returns false on any doubt. What it has checked is then left for the
   * survey.
   */
  #check({ database, file, size }: LiveWal): boolean {
    database.wals.recordSize(file, size);
    if (!file.isCaughtUp || !file.checkNow(size)) return false;
    // Records that don't continue the history make a checkpoint required.
    return file.isSound && this.#permit?.requirement === this.#deps.required.version;
  }

  /**
   * Ships the plain WAL of a survey's own cut, in the order in which it was written. Unlike `run`,
   * it waits for the disk and the log writer, because there may be gigabytes. It stops early if a
   * checkpoint becomes required after the version `requirement`.
   *
   * Only one database may have new records. Then every prefix of the drafts is a state that a crash
   * of the master could have left.
   */
  async catchUp(cut: Cut, requirement: number): Promise<void> {
    const { appendQueue, files, required } = this.#deps;
    for (const [database, part] of files.partsOf(cut)) {
      for await (const chunk of database.unshipped(part, appendQueue.signal)) {
        if (required.version !== requirement) return;
        await this.#append(database.name, chunk);
      }
    }
  }

  /** Appends a chunk as one draft, or as a group if it is too large for that. */
  async #append(database: string, chunk: WalChunk): Promise<void> {
    const { appendQueue, bodyBytesMax } = this.#deps;
    const bytes = chunk.end - chunk.start;
    if (bytes <= EntryBatcher.operationBytesMax(this.#bodyBytes)) {
      const records: Records[] = [];
      for await (const part of chunk.parts()) records.push({ database, chunk, part });
      assert(records.length === 1, "a WAL chunk that fits an entry has several parts");
      await appendQueue.append(draftOf(records));
      return this.#recordShipped(records);
    }

    // On a slow network, such groups follow each other without a pause. They must not keep
    // `wal.maxRetained` from being enforced.
    const isReadAtOnce = bytes <= EntryBatcher.operationBytesMax(bodyBytesMax);
    await appendGroup(appendQueue, { kind: "wal", bodyBytesMax, isReadAtOnce }, (group) =>
      addChunk(database, chunk, group, this.#deps),
    );
  }

  /** Returns the size that the body of a draft may have at present. */
  get #bodyBytes(): number {
    const { appendQueue, bodyBytesMax } = this.#deps;
    return EntryBatcher.bodyBytes(appendQueue, bodyBytesMax);
  }

  /** Returns whether the unshipped bytes of these WALs are few enough for one short round. */
  #fitOneDraft(grown: readonly LiveWal[]): boolean {
    let left = Math.min(ROUND_BYTES_MAX, this.#bodyBytes);
    for (const { file, size } of grown) {
      left = EntryBatcher.operationBytesMax(left) - (size - file.shipped);
    }
    return left >= 0;
  }

  #recordShipped(records: readonly Records[]): void {
    for (const { database, part } of records) this.#deps.onShipped(database, part.bytes.length);
  }
}

/** Returns the draft that appends these records, of which each belongs to another database. */
function draftOf(records: readonly Records[]): Draft {
  const operations: Operation[] = [];
  const sequences: SequenceRange[] = [];
  for (const { database, chunk, part } of records) {
    operations.push(appendOf(chunk, part));
    const range = sequencesOf(database, chunk);
    if (range !== undefined) sequences.push(range);
  }
  const release = (): void => {
    for (const { part } of records) part.release();
  };
  return { kind: "wal", operations, sequences, more: false, release };
}
