import type { ErrorContext } from "../bucket-errors.ts";
import type { ListedObject } from "../bucket.ts";
import type { Download } from "../download.ts";

/** Everything in which S3, Azure Blob Storage and Google Cloud Storage differ for `CloudBucket`. */
export interface CloudStore {
  readonly api: ObjectApi;
  /** Uploads an object that is larger than one part. */
  readonly putLarge: (put: LargePut) => Promise<void>;
  /** The store may close the connection while it receives a large body, so that its 412 is lost. */
  readonly mayLoseRefusal: boolean;
  /** `headObject` sends a HEAD request, so its errors have no body that names their cause. */
  readonly hasBareHeadErrors: boolean;
  /** The client reports missing credentials also while their provider is only unavailable. */
  readonly mayLoseCredentials: boolean;
}

/**
 * The calls that all three stores have. Makes one attempt per call. Keys include the prefix.
 * Rejects with the errors of the client, which `CloudBucket` converts. A create of a key that
 * exists has status 412.
 */
export interface ObjectApi {
  putObject(request: {
    readonly key: string;
    readonly body: Uint8Array;
    /** The hash of the body, if the caller has it. */
    readonly sha256?: string | undefined;
    readonly ifAbsent: boolean;
    readonly signal: AbortSignal;
    /** Called while a large body is sent. */
    readonly onProgress?: (() => void) | undefined;
  }): Promise<void>;
  /**
   * `range` is the header, e.g. `bytes=0-9`. `ranged` is false if the store ignored it; otherwise
   * `total` is the size of the whole object, if the client reports it.
   */
  getObject(request: {
    readonly key: string;
    readonly range: string | undefined;
    readonly signal: AbortSignal;
  }): Promise<Download & { readonly ranged: boolean; readonly total?: number | undefined }>;
  headObject(key: string, signal: AbortSignal): Promise<number>;
  listObjects(request: {
    readonly prefix: string;
    readonly startAfter: string | undefined;
    readonly limit: number;
    /** `next` of the page before. */
    readonly token?: string | undefined;
    readonly signal: AbortSignal;
  }): Promise<StorePage>;
  deleteObject(key: string, signal: AbortSignal): Promise<void>;
  close(): void;
}

/** One response to a listing. It may be short or empty although it is not the last one. */
export interface StorePage {
  readonly objects: readonly ListedObject[];
  /** The store's continuation token. Undefined on the last page. */
  readonly next: string | undefined;
}

/** One put of a large object. Its functions add deadlines to a request, and convert its errors. */
export interface LargePut {
  readonly context: ErrorContext;
  /** Includes the prefix. */
  readonly key: string;
  readonly size: number;
  readonly signal: AbortSignal;
  readonly partBytes: number;
  readonly parallelParts: number;
  start<T>(send: (signal: AbortSignal) => Promise<T>): Promise<T>;
  /** Waits until the part fits into memory, reads it, and retries `send` after transient errors. */
  sendPart<T>(part: PartRequest<T>, signal: AbortSignal): Promise<T>;
  /** Leaves the store time to join the parts. */
  complete(send: (signal: AbortSignal) => Promise<void>): Promise<void>;
  /** Runs in the background. The parts of an unfinished upload cost money until it is aborted. */
  abandon(send: (signal: AbortSignal) => Promise<void>): void;
}

export interface PartRequest<T> {
  /** Such as `part 2`. Unique within the put. */
  readonly name: string;
  readonly offset: number;
  readonly length: number;
  readonly send: (attempt: PartAttempt) => Promise<T>;
  /** True if the store has responded before the request had read the whole body. */
  readonly isPartial?: (result: T) => boolean;
}

interface PartAttempt {
  readonly body: Uint8Array;
  readonly isRetry: boolean;
  readonly signal: AbortSignal;
  readonly onProgress: () => void;
}
