/**
 * A small batch of new writes, encoded for the tails, where it is stored before it reaches the log.
 * See piece.ts.
 */
export interface Piece {
  /** The piece's position in its connection, counted from 1. */
  readonly number: number;
  readonly bytes: Uint8Array;
}

/** The space that a tail may need for each piece in addition to the piece's bytes. */
export const PIECE_OVERHEAD_BYTES = 128;

/** Returns how many bytes a piece may take in a tail, including its overhead. */
export function costOf({ bytes }: Piece): number {
  return bytes.length + PIECE_OVERHEAD_BYTES;
}

/** The pieces that a tail has stored for one connection. */
export interface TailContent {
  /** The number of the newest piece that was ever stored, even if it was dropped since, or 0. */
  readonly last: number;
  /** The first pieces after the requested one, in order and without a gap. */
  readonly pieces: readonly Piece[];
}

/**
 * The pieces that the log may lack, on this member's volume. They survive restarts, power failures
 * and restores of the databases. Calls take effect in the order in which they are made.
 */
export interface Tail {
  /**
   * Returns the tail's ID of 32 random hex digits, or undefined if this volume has no tail. Throws
   * `TailDamaged` (corrupt).
   */
  id(): Promise<string | undefined>;
  /**
   * Makes the tail ready for pieces, and returns its ID. Creates a tail if there is none, or if the
   * ID is unreadable. Never changes the pieces of an existing tail. Later connections belong to
   * `epoch`.
   */
  prepare(epoch: number): Promise<string>;
  /** How many bytes of pieces that the log lacks this tail can hold, as `costOf` counts them. */
  readonly capacityBytes: number;
  /**
   * Stores a piece, and resolves when it and all earlier pieces are synced. The numbers must have
   * no gaps. The first piece of another connection replaces all stored pieces. After an error, all
   * further pieces of that connection are refused.
   *
   * The log has the pieces up to `logged`, so the tail may drop them. The caller keeps the
   * remaining pieces, with their overhead, within `capacityBytes`.
   */
  append(connection: string, piece: Piece, logged: number): Promise<void>;
  /**
   * Records that the log has the connection's pieces up to `logged`, so that the tail can give
   * their disk space back. Does nothing if the tail belongs to another connection.
   */
  trim(connection: string, logged: number): void;
  /**
   * Returns the connection's pieces with numbers above `after`: at least one if there is any, and
   * further ones while their cost stays within `bytesMax`. Throws `TailDamaged` (corrupt) if one of
   * them may have been synced, but is unreadable or was dropped. A write that a power failure has
   * torn doesn't count as damage.
   */
  read(connection: string, after: number, bytesMax: number): Promise<TailContent>;
}
