import { fileURLToPath } from "node:url";
import type { Clock } from "../base/clock.ts";
import { MetaMasterError } from "../base/errors.ts";
import type { HttpTransport } from "../base/http-transport.ts";
import type { Random } from "../base/random.ts";
import type { Bucket } from "./bucket.ts";
import type { CloudStore } from "./cloud/cloud-store.ts";
import { CaFile } from "./credentials/ca-file.ts";
import { CredentialsDirectory, type CredentialFiles } from "./credentials/credentials-directory.ts";
import {
  AZURE_CREDENTIAL_FILES,
  azureSecretOf,
  GCS_CREDENTIAL_FILES,
  gcsCredentialsOf,
  S3_CREDENTIAL_FILES,
  s3CredentialsOf,
} from "./credentials/credential-files.ts";
import { FileCredentials } from "./credentials/file-credentials.ts";
import { withReload, type Reloadable } from "./credentials/reload.ts";
import { RenewingCredentials } from "./credentials/renewing-credentials.ts";
import { parseBucketUrl, redactedUrl } from "./bucket-url.ts";
import { EncryptedBucket, type EncryptedBucketDeps } from "./encryption/encrypted-bucket.ts";
import { EncryptionKeys } from "./encryption/encryption-keys.ts";
import { FileBucket } from "./file/file-bucket.ts";
import { useProxy } from "./http-proxy.ts";
import { normalizePrefix } from "./keys.ts";
import type { RetryDeps } from "./retrying-bucket.ts";
import { PART_BYTES, transferDefaults } from "./transfer.ts";

/**
 * Never contains credentials: they come from the SDK's default chain, or from the files in
 * `credentialsDirectory`.
 */
export interface BucketConfig {
  /**
   * `s3://bucket/prefix`, `gs://bucket/prefix`, `az://host/container/prefix` or
   * `file:///absolute/folder`.
   */
  readonly url: string;
  /** Appended to the URL's prefix. */
  readonly prefix?: string | undefined;
  readonly region?: string | undefined;
  /** `http(s)://host:port` of a store outside the cloud. */
  readonly endpoint?: string | undefined;
  /**
   * S3: use `endpoint/bucket/key`, not `bucket.endpoint/key`. Azure: use
   * `endpoint/account/container/key`, not `endpoint/container/key`. Default: true with an
   * endpoint.
   */
  readonly forcePathStyle?: boolean | undefined;
  /** Files with the credentials, which replace the SDK's chain. See credential-files.ts. */
  readonly credentialsDirectory?: string | undefined;
  /** The PEM file of the store's CA. */
  readonly caFile?: string | undefined;
  /** The keys that encrypt all objects. See encryption-keys.ts. */
  readonly encryptionKeysDirectory?: string | undefined;
  /** GCS: send credentials to a custom endpoint. Default false, because emulators need none. */
  readonly authenticateCustomEndpoint?: boolean | undefined;
  /** Default 64. */
  readonly maxSockets?: number | undefined;
}

export interface OpenDeps {
  readonly clock: Clock;
  readonly random: Random;
  /** Called when a part of a large put is retried. `retrying` retries whole calls. */
  readonly onRetry: RetryDeps["onRetry"];
  /** An object is not encrypted, or was changed. */
  readonly onRejected: EncryptedBucketDeps["onRejected"];
  /** Called with each source that can become unusable later: credentials, CA, keys. */
  readonly onFiles?: (files: { readonly warning: string | undefined }) => void;
}

const temporaryMaxAgeMs = 3_600_000;
const MAX_SOCKETS = 64;
/** `parallelParts` are in memory. */
const parts = { partBytes: PART_BYTES, parallelParts: 4 };

/** Opens a bucket that makes one attempt per call. Sends nothing to the store yet. */
export async function openBucket(config: BucketConfig, deps: OpenDeps): Promise<Bucket> {
  const { encryptionKeysDirectory: directory } = config;
  if (directory === undefined) return await openPlain(config, deps);
  const keys = await EncryptionKeys.open(directory, deps.clock);
  deps.onFiles?.(keys);
  return new EncryptedBucket(await openPlain(config, deps), { ...deps, keys });
}

async function openPlain(config: BucketConfig, deps: OpenDeps): Promise<Bucket> {
  const url = parseBucketUrl(config.url);
  if (url.protocol === "file:") return openFile(config, url, deps);
  if (url.protocol === "az:") return openAzure(config, url, deps);
  return url.protocol === "s3:" ? openS3(config, url, deps) : openGcs(config, url, deps);
}

async function openFile(config: BucketConfig, url: URL, deps: OpenDeps): Promise<Bucket> {
  const root = fileURLToPath(url).replace(/(?<=.)\/+$/, "");
  const prefix = normalizePrefix(config.prefix ?? "");
  return FileBucket.open({ root, prefix, temporaryMaxAgeMs, ...transferDefaults }, deps);
}

async function openS3(config: BucketConfig, url: URL, deps: OpenDeps): Promise<Bucket> {
  const { bucket, prefix } = storePlace(config, url);
  const endpoint = checkedEndpoint(config);
  const [{ openS3Sdk }, { multipartStore }] = await Promise.all([
    import("./s3/s3-sdk.ts"),
    import("./cloud/multipart-store.ts"),
  ]);
  const credentials = credentialsOf(config, S3_CREDENTIAL_FILES, s3CredentialsOf, deps);
  const ca = await caOf(config, deps);
  const api = await openS3Sdk({
    bucket,
    region:
      config.region ??
      (endpoint === undefined ? undefined : (process.env["AWS_REGION"] ?? "us-east-1")),
    endpoint,
    forcePathStyle: config.forcePathStyle ?? endpoint !== undefined,
    ca,
    maxSockets: config.maxSockets ?? MAX_SOCKETS,
    connectMs: 10_000,
    credentials: credentials instanceof FileCredentials ? () => credentials.get() : credentials,
  });
  const place = { url: `s3://${bucket}/${prefix}`, prefix };
  return guarded(await cloudBucket(place, deps, multipartStore(api)), ca, credentials);
}

async function openGcs(config: BucketConfig, url: URL, deps: OpenDeps): Promise<Bucket> {
  const { bucket, prefix } = storePlace(config, url);
  const endpoint = checkedEndpoint(config);
  const [{ openGcsAuth }, { GcsApi }, { gcsStore }] = await Promise.all([
    import("./gcs/gcs-auth.ts"),
    import("./gcs/gcs-api.ts"),
    import("./gcs/gcs-store.ts"),
  ]);
  const credentials = credentialsOf(config, GCS_CREDENTIAL_FILES, gcsCredentialsOf, deps);
  const { authenticateCustomEndpoint = false } = config;
  const { clock } = deps;
  // The files have only a key, for which Google issues tokens.
  const files = credentials instanceof FileCredentials ? credentials : undefined;
  const tokens =
    credentials instanceof FileCredentials ? new RenewingCredentials(clock) : credentials;
  if (tokens !== credentials) deps.onFiles?.(tokens);
  const auth = await openGcsAuth({ endpoint, authenticateCustomEndpoint, files, tokens, clock });
  const ca = await caOf(config, deps);
  const transport = await transportOf(config, ca);
  const place = { url: `gs://${bucket}/${prefix}`, prefix };
  const store = gcsStore(new GcsApi(bucket, auth, transport));
  return guarded(await cloudBucket(place, deps, store), ca, credentials);
}

async function openAzure(config: BucketConfig, url: URL, deps: OpenDeps): Promise<Bucket> {
  const { bucket: host, prefix: path } = storePlace(config, url);
  const [account = ""] = host.split(".");
  const [container = ""] = path.split("/");
  const endpoint = checkedEndpoint(config);
  const isPathStyle = endpoint !== undefined && config.forcePathStyle !== false;
  const accountUrl = isPathStyle ? `${endpoint}/${account}` : (endpoint ?? `https://${host}`);
  const [{ azureAuth }, { AzureApi }, { multipartStore }] = await Promise.all([
    import("./azure/azure-auth.ts"),
    import("./azure/azure-api.ts"),
    import("./cloud/multipart-store.ts"),
  ]);
  const credentials = credentialsOf(config, AZURE_CREDENTIAL_FILES, azureSecretOf, deps);
  const ca = await caOf(config, deps);
  const transport = await transportOf(config, ca);
  const api = new AzureApi(
    { account, containerUrl: `${accountUrl}/${container}` },
    {
      credentials: await azureAuth(credentials, accountUrl, deps.clock),
      transport,
    },
  );
  const prefix = path.slice(container.length + 1);
  const place = { url: `az://${host}/${path}`, prefix };
  return guarded(await cloudBucket(place, deps, multipartStore(api)), ca, credentials);
}

async function cloudBucket(
  place: { readonly url: string; readonly prefix: string },
  deps: OpenDeps,
  store: CloudStore,
): Promise<Bucket> {
  const { CloudBucket } = await import("./cloud/cloud-bucket.ts");
  return new CloudBucket({ ...place, ...transferDefaults, ...parts }, deps, store);
}

async function transportOf(config: BucketConfig, ca: CaFile | undefined): Promise<HttpTransport> {
  const http = await import("../base/http-transport.ts");
  const maxSockets = config.maxSockets ?? MAX_SOCKETS;
  const transport = new http.HttpTransport({
    ca: ca?.pem,
    maxSockets,
    proxy: useProxy(process.env),
  });
  ca?.attach((pem) => transport.trust(pem));
  return transport;
}

function credentialsOf<T>(
  { credentialsDirectory: path }: BucketConfig,
  names: readonly string[],
  parse: (directory: CredentialsDirectory, files: CredentialFiles) => T,
  { clock, onFiles }: OpenDeps,
): FileCredentials<T> | RenewingCredentials {
  const credentials =
    path === undefined
      ? new RenewingCredentials(clock)
      : new FileCredentials(new CredentialsDirectory(path, names), parse, clock);
  onFiles?.(credentials);
  return credentials;
}

function storePlace(config: BucketConfig, url: URL): { bucket: string; prefix: string } {
  const path = decodeURIComponent(url.pathname);
  return {
    bucket: url.hostname,
    prefix: normalizePrefix(`${path}/${config.prefix ?? ""}`.replaceAll(/\/+/g, "/")),
  };
}

function checkedEndpoint({ endpoint }: BucketConfig): string | undefined {
  if (endpoint === undefined) return undefined;
  const url = URL.canParse(endpoint) ? new URL(endpoint) : undefined;
  const web = url?.protocol === "http:" || url?.protocol === "https:";
  if (
    url === undefined ||
    !web ||
    url.username !== "" ||
    url.password !== "" ||
    url.search !== ""
  ) {
    throw new MetaMasterError(
      "BucketUrlInvalid",
      `The endpoint ${JSON.stringify(redactedUrl(endpoint))} is invalid.`,
      {
        hint: "Use http://host:port or https://host:port, without credentials.",
      },
    );
  }
  return endpoint.replace(/\/+$/, "");
}

async function caOf({ caFile }: BucketConfig, deps: OpenDeps): Promise<CaFile | undefined> {
  if (caFile === undefined) return undefined;
  const ca = await CaFile.open(caFile, deps.clock);
  deps.onFiles?.(ca);
  return ca;
}

function guarded(bucket: Bucket, ca: CaFile | undefined, credentials: Reloadable<unknown>): Bucket {
  return withReload(credentials, ca === undefined ? bucket : withReload(ca, bucket));
}
