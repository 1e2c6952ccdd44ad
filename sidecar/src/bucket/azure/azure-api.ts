import { createHash, randomUUID } from "node:crypto";
import { Readable } from "node:stream";
import { ContainerClient, StorageSharedKeyCredential, type BlobItem } from "@azure/storage-blob";
import { messageOf } from "../../base/errors.ts";
import type { HttpTransport } from "../../base/http-transport.ts";
import type { ListedObject } from "../bucket.ts";
import type { ObjectApi, StorePage } from "../cloud/cloud-store.ts";
import type { MultipartApi, MultipartUpload } from "../cloud/multipart-store.ts";
import { StoreRejection, UnexpectedResponse } from "../store-errors.ts";
import type { AzureCredentials } from "./azure-auth.ts";
import { azureHttpClient } from "./azure-http.ts";

export interface AzureApiConfig {
  readonly account: string;
  /** Such as `https://account.blob.core.windows.net/container`. */
  readonly containerUrl: string;
}

export interface AzureApiDeps {
  readonly credentials: () => Promise<AzureCredentials>;
  readonly transport: HttpTransport;
}

type Request<Name extends keyof ObjectApi> = Parameters<ObjectApi[Name]>[0];

const PAGE_MAX = 1000;

/** Azure Blob Storage with its official SDK. Objects are block blobs, and parts are their blocks. */
export class AzureApi implements MultipartApi {
  readonly #config: AzureApiConfig;
  readonly #deps: AzureApiDeps;
  #client: { readonly secret: string; readonly container: ContainerClient } | undefined;

  constructor(config: AzureApiConfig, deps: AzureApiDeps) {
    this.#config = config;
    this.#deps = deps;
  }

  async putObject(request: Request<"putObject">): Promise<void> {
    const { key, body, ifAbsent, signal, onProgress } = request;
    const options = {
      ...uploadOptions(body, signal, onProgress),
      conditions: ifAbsent ? { ifNoneMatch: "*" } : {},
    };
    try {
      const { etag } = await this.#call(signal, (container) =>
        container.getBlockBlobClient(key).upload(bufferOf(body), body.length, options),
      );
      if (etag === undefined) throw new UnexpectedResponse("has no ETag");
    } catch (error) {
      // Its status is 409, like that of conflicts which say nothing about the object.
      if (error instanceof StoreRejection && error.failure.code === "BlobAlreadyExists")
        throw new StoreRejection({ ...error.failure, status: 412 });
      throw error;
    }
  }

  async getObject({
    key,
    range,
    signal,
  }: Request<"getObject">): ReturnType<ObjectApi["getObject"]> {
    const [first = 0, last] = range?.slice("bytes=".length).split("-").map(Number) ?? [];
    const count = last === undefined ? undefined : last - first + 1;
    const options = { abortSignal: signal, maxRetryRequests: 0 };
    const answer = await this.#call(signal, (container) =>
      container.getBlobClient(key).download(first, count, options),
    );
    const { readableStreamBody: body, contentLength: length, contentRange } = answer;
    if (!(body instanceof Readable)) throw new UnexpectedResponse("has no body");
    const total = contentRange === undefined ? undefined : Number(contentRange.split("/")[1]);
    return { body, length, total, ranged: contentRange !== undefined };
  }

  async headObject(key: string, signal: AbortSignal): Promise<number> {
    const { etag, contentLength } = await this.#call(signal, (container) =>
      container.getBlobClient(key).getProperties({ abortSignal: signal }),
    );
    if (etag === undefined || contentLength === undefined)
      throw new UnexpectedResponse("has no ETag or no length");
    return contentLength;
  }

  async deleteObject(key: string, signal: AbortSignal): Promise<void> {
    // Azure refuses to delete a blob with snapshots otherwise.
    const options = { abortSignal: signal, deleteSnapshots: "include" } as const;
    await this.#call(signal, (container) => container.getBlobClient(key).delete(options));
  }

  /** `startFrom` includes its own key, and a store with an older API ignores it. */
  async listObjects(request: Request<"listObjects">): Promise<StorePage> {
    const { prefix, startAfter = "", limit, token, signal } = request;
    const isInside = startAfter > prefix && startAfter.startsWith(prefix);
    if (startAfter > prefix && !isInside) return { objects: [], next: undefined };
    const options = { prefix, abortSignal: signal, ...(isInside && { startFrom: startAfter }) };
    const from = token ? { maxPageSize: PAGE_MAX, continuationToken: token } : {};
    return await this.#call(signal, async (container) => {
      const pages = container.listBlobsFlat(options).byPage({ maxPageSize: limit + 1, ...from });
      for await (const page of pages) {
        // oxlint-disable-next-line no-underscore-dangle -- the SDK's name for the raw response
        checkFlat(page._response.bodyAsText);
        const blobs = page.segment.blobItems.filter(({ name }) => name > startAfter);
        return { objects: blobs.map(listedObject), next: page.continuationToken || undefined };
      }
      throw new Error("no page");
    });
  }

  /** Needs no request. The ID keeps apart the blocks of two uploads of one key. */
  async createUpload(): Promise<string> {
    return randomUUID();
  }

  /** Returns the ID of the block. All IDs in a blob must have the same length. */
  async uploadPart(
    { key, id }: MultipartUpload,
    part: number,
    body: Uint8Array,
    signal: AbortSignal,
    onProgress?: () => void,
  ): Promise<string> {
    const block = Buffer.from(`${id}-${String(part).padStart(5, "0")}`).toString("base64");
    const options = uploadOptions(body, signal, onProgress);
    await this.#call(signal, (container) =>
      container.getBlockBlobClient(key).stageBlock(block, bufferOf(body), body.length, options),
    );
    return block;
  }

  async completeUpload(
    { key }: MultipartUpload,
    blocks: readonly string[],
    signal: AbortSignal,
  ): Promise<void> {
    const { etag } = await this.#call(signal, (container) =>
      container.getBlockBlobClient(key).commitBlockList([...blocks], { abortSignal: signal }),
    );
    if (etag === undefined) throw new UnexpectedResponse("has no ETag");
  }

  /** Azure has no such request. It removes uncommitted blocks after a week. */
  async abortUpload(): Promise<void> {}

  close(): void {
    this.#deps.transport.close();
  }

  async #call<T>(
    signal: AbortSignal,
    send: (container: ContainerClient) => Promise<T>,
  ): Promise<T> {
    const container = this.#containerFor(await this.#deps.credentials());
    try {
      return await send(container);
    } catch (error) {
      signal.throwIfAborted();
      if (error instanceof StoreRejection) throw error;
      // Only a successful response reaches the SDK.
      throw new UnexpectedResponse(`Azure's SDK can't read it: ${messageOf(error)}`);
    }
  }

  #containerFor({ type, value }: AzureCredentials): ContainerClient {
    if (this.#client?.secret === value) return this.#client.container;
    const { account, containerUrl } = this.#config;
    const container = new ContainerClient(
      type === "sas" ? `${containerUrl}?${value}` : containerUrl,
      type === "key" ? new StorageSharedKeyCredential(account, value) : undefined,
      {
        httpClient: azureHttpClient(this.#deps.transport, type === "token" ? value : undefined),
        retryOptions: { maxTries: 1 },
      },
    );
    this.#client = { secret: value, container };
    return container;
  }
}

/** The store checks the MD5 before it accepts the bytes. */
function uploadOptions(
  body: Uint8Array,
  abortSignal: AbortSignal,
  onProgress: (() => void) | undefined,
): { abortSignal: AbortSignal; transactionalContentMD5: Uint8Array; onProgress?: () => void } {
  const transactionalContentMD5 = createHash("md5").update(body).digest();
  return { abortSignal, transactionalContentMD5, ...(onProgress && { onProgress }) };
}

/** Without a copy. */
function bufferOf({ buffer, byteOffset, length }: Uint8Array): Buffer {
  return Buffer.from(buffer, byteOffset, length);
}

function listedObject({ name, properties }: BlobItem): ListedObject {
  return {
    key: name,
    size: properties.contentLength ?? 0,
    modifiedMs: properties.lastModified.getTime(),
    ...(properties.accessTier === "Archive" && { isArchived: true }),
  };
}

/** A hierarchical namespace lists directories like objects, and not in byte order. */
function checkFlat(listing: string): void {
  if (!listing.includes("<ResourceType>directory<")) return;
  throw new StoreRejection({
    status: 200,
    code: "HierarchicalNamespace",
    message: "The storage account has a hierarchical namespace (Data Lake Storage).",
  });
}
