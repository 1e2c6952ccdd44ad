/**
 * The warning that precedes any advice to give up a data directory. If a halt's advice contains
 * this text, `withDataAtRisk` adds how much data the directory holds.
 */
export const ONLY_COPY =
  "The data directory may hold the only copy of writes that the bucket lacks, and without it they are lost.";

/**
 * Returns the advice to use an empty data directory, preceded by a warning about what that loses.
 * Every hint that gives this advice must use this function. `purpose` is the start of a sentence,
 * such as "To join that cluster".
 */
export function emptyDirectoryAdvice(purpose: string): string {
  return `${ONLY_COPY} ${purpose}, keep a copy of the old directory and use an empty data directory.`;
}

/**
 * The advice for when the bucket is lost but a member's disk is not. It only points to the guide,
 * because the procedure takes several steps.
 */
export const KEEP_DISK =
  'To continue with the data of a disk, follow "Keep the data of a disk" in docs/operations/backups.md.';
