import type { ListedObject } from "../bucket.ts";
import type { MultipartApi } from "../cloud/multipart-store.ts";

/** The S3 calls that MetaMaster needs. */
export interface S3Api extends MultipartApi {
  /** Lists one level. `folder` is "" or ends in a slash. The order is that of the store. */
  listFolder(request: {
    readonly folder: string;
    /** The `next` of the page before. */
    readonly token: string | undefined;
    readonly signal: AbortSignal;
  }): Promise<S3Folder>;
}

export interface S3Folder {
  readonly objects: readonly ListedObject[];
  /** With their whole path and a slash at the end. */
  readonly folders: readonly string[];
  /** Undefined on the last page. */
  readonly next: string | undefined;
}
