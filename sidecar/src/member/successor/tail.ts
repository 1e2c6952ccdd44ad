/** A draft in the form in which it travels to the tails (piece.ts). */
export interface Piece {
  /** From 1, for each connection. */
  readonly number: number;
  readonly bytes: Uint8Array;
}

/** What a tail may need for each piece beyond its bytes. */
export const PIECE_OVERHEAD_BYTES = 128;

/** What a tail has of one connection. */
export interface TailContent {
  /** The newest piece that was ever stored, even if it was dropped since. 0: none. */
  readonly last: number;
  /** All pieces after the requested one, in order and without a gap. */
  readonly pieces: readonly Piece[];
}

/**
 * The pieces that the log may lack, on this member's volume. They survive restarts, power failures
 * and restores of the databases. Calls take effect in the order in which they are made.
 */
export interface Tail {
  /** 32 random hex digits. Undefined: this volume has no tail. Throws `TailDamaged` (corrupt). */
  id(): Promise<string | undefined>;
  /**
   * Returns the ID of a tail that can take pieces. Creates one if there is none, or if it is too
   * damaged to tell its ID. Never changes the pieces of an existing one. Later connections belong
   * to `epoch`.
   */
  prepare(epoch: number): Promise<string>;
  /**
   * Resolves when the piece and all before it are synced. Numbers have no gaps. The first piece of
   * another connection replaces all others. The log has the pieces up to `logged`, so they may be
   * dropped. The caller keeps the others, with their overhead, within the size of an entry's body.
   * After an error, all further pieces of that connection are refused.
   */
  append(connection: string, piece: Piece, logged: number): Promise<void>;
  /**
   * Throws `TailDamaged` (corrupt) if a piece after `after` may have been synced and can't be read,
   * also because it was dropped. A write that a power failure has torn is no damage.
   */
  read(connection: string, after: number): Promise<TailContent>;
}
