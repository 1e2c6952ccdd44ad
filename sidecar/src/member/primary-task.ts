/** Work that a primary does in the background for as long as it ships. */
export interface PrimaryTask {
  /** Runs until `signal` aborts. Rejects if the cluster is gone from the bucket. */
  run(signal: AbortSignal): Promise<void>;
  /** Why no write may be acknowledged at the moment. */
  readonly problem?: Error | undefined;
}
