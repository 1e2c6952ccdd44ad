import type { ListedObject, ListPage } from "../bucket.ts";
import type { Download } from "../download.ts";

/**
 * The S3 calls that MetaMaster needs. Makes one attempt per call. Keys include the prefix. Rejects
 * with the errors of the client, which s3-bucket.ts converts into MetaMasterErrors.
 */
export interface S3Api {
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
   * `total` is the size of the whole object.
   */
  getObject(request: {
    readonly key: string;
    readonly range: string | undefined;
    readonly signal: AbortSignal;
  }): Promise<Download & { readonly ranged: boolean; readonly total: number | undefined }>;
  headObject(key: string, signal: AbortSignal): Promise<number>;
  listObjects(request: {
    readonly prefix: string;
    readonly startAfter: string | undefined;
    readonly limit: number;
    readonly signal: AbortSignal;
  }): Promise<ListPage>;
  /** Lists one level. `folder` is "" or ends in a slash. The order is that of the store. */
  listFolder(request: {
    readonly folder: string;
    /** The `next` of the page before. */
    readonly token: string | undefined;
    readonly signal: AbortSignal;
  }): Promise<S3Folder>;
  deleteObject(key: string, signal: AbortSignal): Promise<void>;
  /** Returns the id of the upload. */
  createUpload(key: string, signal: AbortSignal): Promise<string>;
  /** Returns the etag of the part. */
  uploadPart(
    upload: S3Upload,
    part: number,
    body: Uint8Array,
    signal: AbortSignal,
    onProgress?: () => void,
  ): Promise<string>;
  /** `etags` in the order of the parts, from part 1. */
  completeUpload(upload: S3Upload, etags: readonly string[], signal: AbortSignal): Promise<void>;
  abortUpload(upload: S3Upload, signal: AbortSignal): Promise<void>;
  close(): void;
}

export interface S3Folder {
  readonly objects: readonly ListedObject[];
  /** With their whole path and a slash at the end. */
  readonly folders: readonly string[];
  /** Undefined on the last page. */
  readonly next: string | undefined;
}

export interface S3Upload {
  readonly key: string;
  readonly id: string;
}

/** What `S3Bucket` needs. Azure Blob Storage has the same calls under other names. */
export type ObjectApi = Omit<S3Api, "listFolder">;
