/** The last write of one sidecar process (a "run") to the Lease. */
export interface LastRenewal {
  /** The run's random ID, the same as in its log entries. */
  readonly nonce: string;
  /** The time of the write in ms since 1970, by that run's clock. 0 if it is not known. */
  readonly wallMs: number;
}

/** The fields of a Lease that the election uses. */
export interface LeaseRecord {
  /** The holder's identity, or "" if there is no holder. */
  readonly holder: string;
  /** The Lease's duration, or 0 if it has none. The API stores whole seconds. */
  readonly durationMs: number;
  /** When the holder took the Lease, in RFC 3339 with microseconds. */
  readonly acquireTime: string;
  /**
   * When the holder last wrote the Lease. It identifies an update, and never decides about expiry.
   */
  readonly renewTime: string;
  readonly transitions: number;
  /** The last holders, newest first. */
  readonly heldBy: readonly LastRenewal[];
  /**
   * The UID of the namespace to which a person wants to move the cluster (`MOVE_TO_ANNOTATION`).
   */
  readonly moveTo?: string | undefined;
  /** The annotation `MAY_FOUND_ANNOTATION`. The sidecar only reads it. */
  readonly mayFound?: string | undefined;
}

/** The name and the namespace of the Lease. */
export interface LeaseLocation {
  readonly name: string;
  readonly namespace: { readonly name: string; readonly uid: string };
}

/** One version of the Lease, as the API server returned it. */
export interface StoredLease {
  /** Changes with every update by any client. */
  readonly resourceVersion: string;
  readonly record: LeaseRecord;
  /** The whole object. An update keeps the fields of other programs (labels, owners). */
  readonly object: Readonly<Record<string, unknown>>;
}

/**
 * Reads and writes one Lease, with one attempt per call. Rejects with `KubeConflict` if another
 * client was faster, and with `KubeNotFound` if an update finds no Lease. After a transient error a
 * write may have taken effect, or may still do so.
 */
export interface LeaseStore {
  /** Returns the Lease's name and namespace, even if the Lease doesn't exist. */
  locate(signal: AbortSignal): Promise<LeaseLocation>;
  /** Returns the Lease, or undefined if it doesn't exist. */
  read(signal: AbortSignal): Promise<StoredLease | undefined>;
  /** Creates the Lease. Rejects with `KubeConflict` if it exists. */
  create(record: LeaseRecord, signal: AbortSignal): Promise<StoredLease>;
  /**
   * Replaces the Lease's record. Rejects with `KubeConflict` if the Lease has changed since `from`,
   * or was deleted.
   */
  update(from: StoredLease, record: LeaseRecord, signal: AbortSignal): Promise<StoredLease>;
}
