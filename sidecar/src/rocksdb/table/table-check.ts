/** A table or blob file. */
export interface TableSource {
  readonly size: number;
  /**
   * Resolves with exactly `length` bytes, at most `READ_BYTES_MAX`, or rejects. The next call may
   * overwrite them. A check lets other tasks run only while it waits for this function.
   */
  read(offset: number, length: number): Promise<Uint8Array>;
}

/**
 * The result of checking a table or blob file. A `reason` is a clause, such as "the data block at
 * byte 4096 fails its checksum".
 */
export type TableCheck =
  /** All checksums hold, and they cover the whole file except its padding. */
  | { readonly kind: "intact" }
  /** RocksDB can't have written these bytes. */
  | { readonly kind: "damaged"; readonly reason: string }
  /** There is no proof of damage, but a part of the file could not be verified. */
  | { readonly kind: "unchecked"; readonly reason: string }
  /** The file has no known magic number: it is damaged, or another table factory wrote it. */
  | { readonly kind: "foreign" };

/** The most bytes that a check reads in one call. */
export const READ_BYTES_MAX = 1024 * 1024;

/** Thrown to end a check with this result. It never leaves `resultOf`. */
class Finding extends Error {
  readonly check: TableCheck;

  constructor(check: TableCheck) {
    super(check.kind);
    this.check = check;
  }
}

/** Builds the error that ends a file's check with the result that the file is damaged. */
export function damaged(reason: string): Error {
  return new Finding({ kind: "damaged", reason });
}

/**
 * Builds the error that ends a file's check with the result that a part of it can't be verified.
 */
export function unchecked(reason: string): Error {
  return new Finding({ kind: "unchecked", reason });
}

/** Builds the error that ends a file's check with the result that it has no known magic number. */
export function foreign(): Error {
  return new Finding({ kind: "foreign" });
}

/**
 * Turns a running check of a file into its result, which is `intact` if `checking` resolves. Passes
 * on errors that are not a result of the check.
 */
export async function resultOf(checking: Promise<unknown>): Promise<TableCheck> {
  try {
    await checking;
    return { kind: "intact" };
  } catch (error) {
    if (error instanceof Finding) return error.check;
    throw error;
  }
}

/**
 * Wraps a file so that its check can be aborted. Each read throws the signal's reason once it is
 * aborted.
 */
export function abortable(source: TableSource, signal: AbortSignal): TableSource {
  return {
    size: source.size,
    read: (offset, length) => {
      signal.throwIfAborted();
      return source.read(offset, length);
    },
  };
}
