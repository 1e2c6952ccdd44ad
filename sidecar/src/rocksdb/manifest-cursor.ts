import { MetaMasterError } from "../base/errors.ts";
import type { RecordState, Rejection } from "./record-framing.ts";
import { RecordReader } from "./record-reader.ts";
import { decodeVersionEdit, type VersionEdit } from "./version-edit.ts";

/** The largest supported edit. An edit of a million files has about 150 MB. */
const EDIT_BYTES_MAX = 512 * 1024 * 1024;
const GROUP_EDITS_MAX = 1_000_000;

/** One edit, or an atomic group of edits, from offset `start` to `end` in the file. */
export interface ManifestUnit {
  readonly edits: readonly VersionEdit[];
  readonly start: number;
  readonly end: number;
}

/**
 * Parses a growing MANIFEST into units: single edits, or atomic groups of edits. The caller feeds
 * it the file's bytes. See `RecordReader` for offsets and states.
 */
export class ManifestCursor {
  readonly file: string;
  readonly #reader: RecordReader;
  #pieces: Uint8Array[] = [];
  #pieceBytes = 0;
  /** The edits of an incomplete atomic group. */
  #group: VersionEdit[] = [];
  #unitStart: number;
  #units: ManifestUnit[] = [];
  #failure: MetaMasterError | undefined;

  /** Creates a cursor at `offset`, which is 0 or the end of a unit from an earlier read. */
  constructor(file: string, offset: number = 0) {
    this.file = file;
    this.#unitStart = offset;
    this.#reader = new RecordReader(
      {
        data: (bytes, start, end, first, last, endOffset) =>
          this.#addFragment(bytes, start, end, first, last, endOffset),
        special: (type) => ({
          kind: "corrupt",
          reason: `a record of type ${type}, which only WALs have`,
        }),
      },
      undefined,
      { offset, recycled: false, legacy: offset > 0 },
    );
  }

  /** Returns the file offset of the bytes that `feed` expects next. */
  get nextOffset(): number {
    return this.#reader.nextOffset;
  }

  /** Returns the file offset after the last complete edit or atomic group. */
  get wholeEnd(): number {
    return this.#unitStart;
  }

  /** Returns how the bytes so far end. An incomplete atomic group counts as `torn`. */
  get state(): RecordState {
    const state = this.#reader.state;
    if (state.kind !== "clean" || this.#group.length === 0) return state;
    return {
      kind: "torn",
      cause: "partial",
      offset: this.#unitStart,
      reason: "the atomic group is not complete",
    };
  }

  /**
   * Parses the file's bytes from `nextOffset` on, and returns the edits and atomic groups that they
   * complete. Damage doesn't throw: check `problem` afterwards.
   */
  feed(bytes: Uint8Array): readonly ManifestUnit[] {
    this.#units = [];
    this.#reader.feed(bytes);
    return this.#units;
  }

  /** Returns an error if the bytes so far are corrupt or unsupported, and otherwise undefined. */
  problem(): MetaMasterError | undefined {
    if (this.#failure !== undefined) return this.#failure;
    const state = this.state;
    if (state.kind !== "corrupt" && state.kind !== "unsupported") return undefined;
    const code = state.kind === "corrupt" ? "ManifestCorrupt" : "ManifestUnsupported";
    return new MetaMasterError(code, `${this.file}, offset ${state.offset}: ${state.reason}`, {
      details: { file: this.file, offset: state.offset },
    });
  }

  /**
   * Collects a fragment of a record, and decodes the edit after the last one. Returns a rejection
   * if the edit is invalid or too large.
   */
  #addFragment(
    bytes: Uint8Array,
    start: number,
    end: number,
    first: boolean,
    last: boolean,
    endOffset: number,
  ): Rejection | undefined {
    if (first) {
      this.#pieces = [];
      this.#pieceBytes = 0;
    }
    this.#pieceBytes += end - start;
    if (this.#pieceBytes > EDIT_BYTES_MAX) {
      return { kind: "unsupported", reason: `an edit above ${EDIT_BYTES_MAX} bytes` };
    }
    this.#pieces.push(last ? bytes.subarray(start, end) : bytes.slice(start, end));
    return last ? this.#finish(endOffset) : undefined;
  }

  /**
   * Decodes the collected fragments as an edit, and adds it to the current unit. Returns a
   * rejection if the edit is invalid, and keeps a decoding error for `problem`.
   */
  #finish(endOffset: number): Rejection | undefined {
    const payload = this.#pieces.length === 1 ? this.#pieces[0]! : Buffer.concat(this.#pieces);
    this.#pieces = [];
    try {
      return this.#addEdit(
        decodeVersionEdit(payload, `${this.file}, edit that ends at offset ${endOffset}`),
        endOffset,
      );
    } catch (error) {
      if (!(error instanceof MetaMasterError)) throw error;
      this.#failure = error;
      return { kind: error.kind === "corrupt" ? "corrupt" : "unsupported", reason: error.message };
    }
  }

  /**
   * Adds an edit to the current atomic group, and emits the group as a unit once it is complete.
   * Returns a rejection unless each edit of a group counts down the remaining ones
   * (db/version_edit_handler.cc, AtomicGroupReadBuffer).
   */
  #addEdit(edit: VersionEdit, endOffset: number): Rejection | undefined {
    const before = this.#group.at(-1)?.remainingInGroup;
    const isCountWrong =
      before === undefined
        ? (edit.remainingInGroup ?? 0) >= GROUP_EDITS_MAX
        : edit.remainingInGroup !== before - 1;
    if (isCountWrong) {
      return { kind: "corrupt", reason: "an atomic group with a wrong count" };
    }

    this.#group.push(edit);
    if ((edit.remainingInGroup ?? 0) > 0) return undefined;

    this.#units.push({ edits: this.#group, start: this.#unitStart, end: endOffset });
    this.#group = [];
    this.#unitStart = endOffset;
    return undefined;
  }
}
