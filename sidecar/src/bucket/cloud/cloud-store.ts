import type { ErrorContext } from "../bucket-errors.ts";
import type { ListedObject } from "../bucket.ts";
import type { Download } from "../download.ts";

/** Everything in which S3, Azure Blob Storage and Google Cloud Storage differ for `CloudBucket`. */
export interface CloudStore {
  readonly api: ObjectApi;
  /** Uploads an object that is larger than one part. */
  readonly putLarge: (put: LargePut) => Promise<void>;
  /** Returns whether the store's refusal of a conditional create says that the key exists. */
  readonly meansKeyExists: (status: number | undefined, code: unknown) => boolean;
  /**
   * Whether the store may close the connection while it receives a large body, so that we never get
   * its refusal for an existing key.
   */
  readonly mayLoseRefusal: boolean;
  /**
   * Whether `headObject` sends a HEAD request, whose errors have no body that gives their cause.
   */
  readonly hasBareHeadErrors: boolean;
  /**
   * Whether the client also reports missing credentials when their provider is only unavailable.
   */
  readonly mayLoseCredentials: boolean;
}

/**
 * The calls that all three stores have. Each makes one attempt, and takes keys that include the
 * prefix. A call rejects with the error of the client, which `CloudBucket` converts.
 */
export interface ObjectApi {
  /** Uploads an object in one request. With `ifAbsent`, rejects if the key exists. */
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
   * Starts a download, and returns its unread body. `range` is the value of the Range header, such
   * as `bytes=0-9`. `ranged` is false if the store ignored it. Otherwise `total` is the size of the
   * whole object, if the client reports it.
   */
  getObject(request: {
    readonly key: string;
    readonly range: string | undefined;
    readonly signal: AbortSignal;
  }): Promise<Download & { readonly ranged: boolean; readonly total?: number | undefined }>;
  /** Returns an object's size in bytes. Rejects with status 404 if it doesn't exist. */
  headObject(key: string, signal: AbortSignal): Promise<number>;
  /** Requests one page of the objects that have the prefix and sort after `startAfter`. */
  listObjects(request: {
    readonly prefix: string;
    readonly startAfter: string | undefined;
    readonly limit: number;
    /** The continuation token, which is `next` of the previous page. */
    readonly token?: string | undefined;
    readonly signal: AbortSignal;
  }): Promise<StorePage>;
  /** Deletes an object. Some stores reject with status 404 if it doesn't exist. */
  deleteObject(key: string, signal: AbortSignal): Promise<void>;
  /** Closes the connections to the store. */
  close(): void;
}

/** One response to a listing. It may be short or empty although it is not the last one. */
export interface StorePage {
  readonly objects: readonly ListedObject[];
  /** The store's continuation token. Undefined on the last page. */
  readonly next: string | undefined;
}

/**
 * One upload of a large object in parts. The code for each store sends its requests through these
 * methods, which add deadlines and convert errors.
 */
export interface LargePut {
  readonly context: ErrorContext;
  /** The object's key, including the prefix. */
  readonly key: string;
  readonly size: number;
  readonly signal: AbortSignal;
  readonly partBytes: number;
  readonly parallelParts: number;
  /** Runs `send`, the request that starts the upload, and returns its result. */
  start<T>(send: (signal: AbortSignal) => Promise<T>): Promise<T>;
  /**
   * Waits until fewer than `parallelParts` parts are in memory, reads the part, and sends it with
   * retries after transient errors.
   */
  sendPart<T>(part: PartRequest<T>, signal: AbortSignal): Promise<T>;
  /** Runs `send`, the request that completes the upload, with extra time for joining the parts. */
  complete(send: (signal: AbortSignal) => Promise<void>): Promise<void>;
  /**
   * Runs `send`, the request that aborts the upload, in the background and ignores its errors. The
   * parts of an unfinished upload cost money until it is aborted.
   */
  abandon(send: (signal: AbortSignal) => Promise<void>): void;
}

/** One part of a large upload: its range in the source, and the function that sends it. */
export interface PartRequest<T> {
  /** A name that is unique within the upload, such as `part 2`. */
  readonly name: string;
  readonly offset: number;
  readonly length: number;
  readonly send: (attempt: PartAttempt) => Promise<T>;
  /** Returns true if the store may have responded before the whole body was sent. */
  readonly isPartial?: (result: T) => boolean;
}

interface PartAttempt {
  readonly body: Uint8Array;
  readonly isRetry: boolean;
  readonly signal: AbortSignal;
  readonly onProgress: () => void;
}
