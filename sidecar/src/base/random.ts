/** Randomness, always passed in so that one seed determines a whole simulation. */
export interface Random {
  /** Returns a uniformly distributed number in [0, 1). */
  float(): number;
  /** Returns `count` random bytes. */
  bytes(count: number): Uint8Array;
}
