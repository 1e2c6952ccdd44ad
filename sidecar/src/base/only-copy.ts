/** A halt whose advice contains this also says how much data there is. */
export const ONLY_COPY =
  "The data directory may hold the only copy of writes that the bucket lacks, and without it they are lost.";

/**
 * Writes the advice to use an empty data directory, which first says what that loses. No hint gives
 * this advice in another way. `purpose`: the start of a sentence, such as "To join that cluster".
 */
export function startEmpty(purpose: string): string {
  return `${ONLY_COPY} ${purpose}, keep a copy of the old directory and use an empty data directory.`;
}

/** The advice if the bucket is lost and a disk is not. It takes several steps, so none is named. */
export const KEEP_DISK =
  'To continue with the data of a disk, follow "Keep the data of a disk" in docs/operations/recovery.md.';
