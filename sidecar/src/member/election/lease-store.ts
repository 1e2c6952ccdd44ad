/** The last write of one run to the Lease. */
export interface LastRenewal {
  /** The same as in the run's log entries. */
  readonly nonce: string;
  /** Ms since 1970, by that run's clock. 0 if it is not known. */
  readonly wallMs: number;
}

/** The fields of a Lease that the election uses. */
export interface LeaseRecord {
  /** "" if there is no holder. */
  readonly holder: string;
  /** The API stores whole seconds. 0 if the Lease has no duration. */
  readonly durationMs: number;
  /** RFC 3339 with microseconds. It identifies an update, and never decides about an expiry. */
  readonly acquireTime: string;
  readonly renewTime: string;
  readonly transitions: number;
  /** The last holders, newest first. */
  readonly heldBy: readonly LastRenewal[];
  /** The annotation `MOVE_TO_ANNOTATION`: the UID of a namespace. */
  readonly moveTo?: string | undefined;
  /** The annotation `MAY_FOUND_ANNOTATION`. It is never written. */
  readonly mayFound?: string | undefined;
}

export interface LeaseLocation {
  readonly name: string;
  readonly namespace: { readonly name: string; readonly uid: string };
}

export interface StoredLease {
  /** Changes with every update by any client. */
  readonly resourceVersion: string;
  readonly record: LeaseRecord;
  /** The whole object. An update keeps the fields of other programs (labels, owners). */
  readonly object: Readonly<Record<string, unknown>>;
}

/**
 * A Lease. Makes one attempt per call. Rejects with `KubeConflict` if another client was faster,
 * and with `KubeNotFound` if an update finds no Lease. After a transient error a write may have
 * taken effect, or may still do so.
 */
export interface LeaseStore {
  /** Where the Lease is, also while it doesn't exist. */
  locate(signal: AbortSignal): Promise<LeaseLocation>;
  /** Undefined if there is no Lease. */
  read(signal: AbortSignal): Promise<StoredLease | undefined>;
  create(record: LeaseRecord, signal: AbortSignal): Promise<StoredLease>;
  /** Rejects with `KubeConflict` if the Lease has changed since `from`, or was deleted. */
  update(from: StoredLease, record: LeaseRecord, signal: AbortSignal): Promise<StoredLease>;
}
