/** Receives the progress of long transfers. */
export interface Progress {
  /**
   * Reports how much of a phase is done. The total may grow between calls. The phase `log` counts
   * slots instead of bytes, and `compare` counts files.
   */
  report(phase: string, doneBytes: number, totalBytes: number): void;
}
