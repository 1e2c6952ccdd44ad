import { fileURLToPath } from "node:url";
import { cloudSchemeOf, type CloudScheme } from "../../../api/src/stores.ts";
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
 * Where a bucket is and how to connect to it. It never contains credentials, which come from the
 * SDK's default chain or from the files in `credentialsDirectory`.
 */
export interface BucketConfig {
  /**
   * `s3://bucket/prefix`, `gs://bucket/prefix`, `az://host/container/prefix` or
   * `file:///absolute/folder`.
   */
  readonly url: string;
  /** A folder that is appended to the URL's prefix. */
  readonly prefix?: string | undefined;
  readonly region?: string | undefined;
  /** `http(s)://host:port` of a store outside the cloud. */
  readonly endpoint?: string | undefined;
  /**
   * S3: use `endpoint/bucket/key`, not `bucket.endpoint/key`. Azure: use
   * `endpoint/account/container/key`, not `endpoint/container/key`. Default: true with an endpoint,
   * except for Alibaba OSS.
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
  /** The limit on connections to the store. The default is 64. */
  readonly maxSockets?: number | undefined;
}

/** What `openBucket` needs, and the callbacks through which the bucket reports trouble. */
export interface OpenDeps {
  readonly clock: Clock;
  readonly random: Random;
  /** Called when a part of a large put is retried. `retrying` retries whole calls. */
  readonly onRetry: RetryDeps["onRetry"];
  /** Called with the key of an object that should be encrypted but is not, or that was altered. */
  readonly onRejected: EncryptedBucketDeps["onRejected"];
  /**
   * Called with the source of the credentials, of the CA and of the encryption keys. Each can
   * become unusable later, and then has a `warning`.
   */
  readonly onFiles?: (files: { readonly warning: string | undefined }) => void;
}

const temporaryMaxAgeMs = 3_600_000;
const MAX_SOCKETS = 64;
/** How large objects are uploaded. Up to `parallelParts` parts are in memory at once. */
const parts = { partBytes: PART_BYTES, parallelParts: 4 };

/**
 * Opens the bucket at `config.url`, with encryption if keys are configured. The bucket doesn't
 * retry transient errors of whole calls, for which there is `retrying`. Nothing is sent to the
 * store yet.
 */
export async function openBucket(config: BucketConfig, deps: OpenDeps): Promise<Bucket> {
  const { encryptionKeysDirectory: directory } = config;
  if (directory === undefined) return await openUnencrypted(config, deps);
  const keys = await EncryptionKeys.open(directory, deps.clock);
  deps.onFiles?.(keys);
  return new EncryptedBucket(await openUnencrypted(config, deps), { ...deps, keys });
}

/** The function that opens each kind of cloud store. */
const openers: Readonly<Record<CloudScheme, typeof openS3>> = {
  s3: openS3,
  gs: openGcs,
  az: openAzure,
};

/** Opens the bucket without encryption, with the implementation for the scheme of its URL. */
async function openUnencrypted(config: BucketConfig, deps: OpenDeps): Promise<Bucket> {
  const url = parseBucketUrl(config.url);
  const scheme = cloudSchemeOf(url.protocol);
  return scheme === undefined ? openFile(config, url, deps) : openers[scheme](config, url, deps);
}

/** Opens the existing folder of a `file://` URL as a bucket. */
async function openFile(config: BucketConfig, url: URL, deps: OpenDeps): Promise<Bucket> {
  const root = fileURLToPath(url).replace(/(?<=.)\/+$/, "");
  const prefix = normalizePrefix(config.prefix ?? "");
  return FileBucket.open({ root, prefix, temporaryMaxAgeMs, ...transferDefaults }, deps);
}

/** Loads the AWS SDK, and opens the bucket of an `s3://` URL. Sends no request yet. */
async function openS3(config: BucketConfig, url: URL, deps: OpenDeps): Promise<Bucket> {
  const { bucket, prefix } = bucketAndPrefixOf(config, url);
  const endpoint = checkedEndpoint(config);
  const [{ openS3Sdk }, { multipartStore }] = await Promise.all([
    import("./s3/s3-sdk.ts"),
    import("./cloud/multipart-store.ts"),
  ]);

  const credentials = openCredentials(config, S3_CREDENTIAL_FILES, s3CredentialsOf, deps);
  const ca = await openCaFile(config, deps);
  const api = await openS3Sdk({
    bucket,
    region:
      config.region ??
      (endpoint === undefined ? undefined : (process.env["AWS_REGION"] ?? "us-east-1")),
    endpoint,
    forcePathStyle: config.forcePathStyle,
    ca,
    maxSockets: config.maxSockets ?? MAX_SOCKETS,
    connectMs: 10_000,
    credentials: credentials instanceof FileCredentials ? () => credentials.get() : credentials,
  });

  const place = { url: `s3://${bucket}/${prefix}`, prefix };
  return withCredentialAndCaReload(
    await cloudBucket(place, deps, multipartStore(api)),
    ca,
    credentials,
  );
}

/** Loads Google's libraries, and opens the bucket of a `gs://` URL. Sends no request yet. */
async function openGcs(config: BucketConfig, url: URL, deps: OpenDeps): Promise<Bucket> {
  const { bucket, prefix } = bucketAndPrefixOf(config, url);
  const endpoint = checkedEndpoint(config);
  const [{ openGcsAuth }, { GcsApi }, { gcsStore }] = await Promise.all([
    import("./gcs/gcs-auth.ts"),
    import("./gcs/gcs-api.ts"),
    import("./gcs/gcs-store.ts"),
  ]);

  const credentials = openCredentials(config, GCS_CREDENTIAL_FILES, gcsCredentialsOf, deps);
  const { authenticateCustomEndpoint = false } = config;
  const { clock } = deps;
  // The files hold only a key. Google issues tokens for that key, which must be renewed, too.
  const files = credentials instanceof FileCredentials ? credentials : undefined;
  const tokens =
    credentials instanceof FileCredentials ? new RenewingCredentials(clock) : credentials;
  if (tokens !== credentials) deps.onFiles?.(tokens);
  const auth = await openGcsAuth({ endpoint, authenticateCustomEndpoint, files, tokens, clock });

  const ca = await openCaFile(config, deps);
  const transport = await createTransport(config, ca);
  const place = { url: `gs://${bucket}/${prefix}`, prefix };
  const store = gcsStore(new GcsApi(bucket, auth, transport));
  return withCredentialAndCaReload(await cloudBucket(place, deps, store), ca, credentials);
}

/** Loads Azure's SDK, and opens the container of an `az://` URL. Sends no request yet. */
async function openAzure(config: BucketConfig, url: URL, deps: OpenDeps): Promise<Bucket> {
  const { bucket: host, prefix: path } = bucketAndPrefixOf(config, url);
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

  const credentials = openCredentials(config, AZURE_CREDENTIAL_FILES, azureSecretOf, deps);
  const ca = await openCaFile(config, deps);
  const transport = await createTransport(config, ca);
  const api = new AzureApi(
    { account, containerUrl: `${accountUrl}/${container}` },
    {
      credentials: await azureAuth(credentials, accountUrl, deps.clock),
      transport,
    },
  );

  const prefix = path.slice(container.length + 1);
  const place = { url: `az://${host}/${path}`, prefix };
  return withCredentialAndCaReload(
    await cloudBucket(place, deps, multipartStore(api)),
    ca,
    credentials,
  );
}

/** Creates a `CloudBucket` for the store, with the default deadlines and part sizes. */
async function cloudBucket(
  place: { readonly url: string; readonly prefix: string },
  deps: OpenDeps,
  store: CloudStore,
): Promise<Bucket> {
  const { CloudBucket } = await import("./cloud/cloud-bucket.ts");
  return new CloudBucket({ ...place, ...transferDefaults, ...parts }, deps, store);
}

/**
 * Creates the HTTP client for a store. It obeys the proxy variables and follows changes of `ca`.
 * With a proxy, this also extends `NO_PROXY` in `process.env` (see `useProxy`).
 */
async function createTransport(
  config: BucketConfig,
  ca: CaFile | undefined,
): Promise<HttpTransport> {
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

/**
 * Creates the source of a bucket's credentials, and reports it to `onFiles`. With a
 * `credentialsDirectory` it reads the files `names` there. Otherwise it caches what the SDK finds.
 */
function openCredentials<T>(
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

/**
 * Returns the bucket name (the URL's host) and the prefix (the URL's path plus `config.prefix`).
 */
function bucketAndPrefixOf(config: BucketConfig, url: URL): { bucket: string; prefix: string } {
  const path = decodeURIComponent(url.pathname);
  return {
    bucket: url.hostname,
    prefix: normalizePrefix(`${path}/${config.prefix ?? ""}`.replaceAll(/\/+/g, "/")),
  };
}

/**
 * Returns the custom endpoint without trailing slashes, or undefined if there is none. Throws
 * `BucketUrlInvalid` unless it is an HTTP(S) URL without credentials and query.
 */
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

/** Opens the configured CA file and reports it to `onFiles`. Returns undefined if there is none. */
async function openCaFile({ caFile }: BucketConfig, deps: OpenDeps): Promise<CaFile | undefined> {
  if (caFile === undefined) return undefined;
  const ca = await CaFile.open(caFile, deps.clock);
  deps.onFiles?.(ca);
  return ca;
}

/**
 * Wraps a bucket so that a call that fails because of the credentials or the CA reloads them, and
 * is repeated if there are others to try.
 */
function withCredentialAndCaReload(
  bucket: Bucket,
  ca: CaFile | undefined,
  credentials: Reloadable<unknown>,
): Bucket {
  return withReload(credentials, ca === undefined ? bucket : withReload(ca, bucket));
}
