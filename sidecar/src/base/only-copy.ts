/** A halt whose advice contains this also says how much data there is. */
export const ONLY_COPY =
  "The data directory may hold the only copy of writes that the bucket lacks, and without it they are lost.";

/**
 * The only way in which a hint advises an empty data directory: it first says what that loses.
 * `purpose`: the start of a sentence, such as "To join that cluster".
 */
export function startEmpty(purpose: string): string {
  return `${ONLY_COPY} ${purpose}, keep a copy of the old directory and use an empty data directory.`;
}
