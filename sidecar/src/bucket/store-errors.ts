/**
 * Translates the failures of all object stores into MetaMaster's errors. `failureOf` reduces the
 * error of a client or of Node to a status, a code and a message. `storeError` then chooses our
 * error code, which decides whether the call is retried, and a hint for the user.
 */
import { cloudSchemeOf, type CloudScheme } from "../../../api/src/stores.ts";
import { MetaMasterError, messageOf, type ErrorCode } from "../base/errors.ts";
import { bucketError, type ErrorContext, type Operation } from "./bucket-errors.ts";

/** The description of a failed request, in the same form for all stores and clients. */
export interface StoreFailure {
  /** The HTTP status, or undefined without a response. */
  readonly status: number | undefined;
  /** The code of the store (`NoSuchBucket`) or of Node (`ECONNREFUSED`), or the name of the error. */
  readonly code: string;
  readonly message: string;
  readonly requestId?: string | undefined;
}

/** The error with which our clients throw a `StoreFailure`. `storeError` later adds the context. */
export class StoreRejection extends Error {
  readonly failure: StoreFailure;

  constructor(failure: StoreFailure) {
    super(failure.message);
    this.name = "StoreRejection";
    this.failure = failure;
  }
}

/**
 * The error for a successful status without the rest of the store's confirmation. A proxy may have
 * sent it, so the effect of the request is unknown, as without a response.
 */
export class UnexpectedResponse extends Error {
  constructor(problem: string) {
    super(`The response reports success, but ${problem}`);
    this.name = "UnexpectedResponse";
  }
}

const textMax = 500;
/**
 * Matches an error code such as "UNABLE_TO_VERIFY_LEAF_SIGNATURE: ", which only looks like the
 * label of a secret.
 */
const errorCodePattern = /^[A-Z]+_[A-Z_]+: $/;

/**
 * Collapses all whitespace to single spaces, because some clients quote whole responses. Of an HTML
 * page, such as a proxy's error page, only the title stays.
 */
function oneLine(text: string): string {
  const title = /<title>([^<]+)<\/title>/i.exec(text)?.[1];
  return (title ?? text).trim().replaceAll(/\s+/g, " ");
}

/**
 * Returns the text with the secrets that `withoutSecrets` recognizes replaced by `***`, shortened
 * to at most 500 characters.
 */
export function redact(text: string): string {
  return withoutSecrets(text).slice(0, textMax);
}

/**
 * Replaces the secrets that it recognizes in a text with `***`: values after a label such as
 * `Bearer`, `sig=` or `password:`, and the user and password of a URL. A secret without a label
 * stays. Clients put tokens and signatures into messages and URLs.
 */
export function withoutSecrets(text: string): string {
  return text
    .replaceAll(/(Bearer\s+)\S+/gi, "$1***")
    .replaceAll(/\b(sig=|AccountKey=|SharedKey \w+:)[^\s&;"<>]+/g, "$1***")
    .replaceAll(
      /(\w*(?:signature|credential|token|secret|password|api_?key|access_?key(?:_?id)?)"?\s*[=:]\s*"?)[^\s&,;"<>]+/gi,
      (found, label: string) => (errorCodePattern.test(label) ? found : `${label}***`),
    )
    .replaceAll(/\/\/[^\s/@]+@/g, "//***@");
}

/**
 * Builds an error with only the code and the redacted message of a failure, for use as a `cause`.
 * The clients' own errors can't be used, because they contain requests with signatures and tokens.
 */
function redactedCause({ code, message }: StoreFailure): Error {
  const error = new Error(redact(oneLine(message)));
  error.name = code;
  error.stack = `${code}: ${error.message}`;
  return error;
}

const AZURE_READER = "in a SAS, or the role Storage Blob Data Reader";
const AZURE_WRITER = "in a SAS, or the role Storage Blob Data Contributor";

/** The permissions that each operation needs in each store, for the hint after denied access. */
const permissions: Readonly<Record<CloudScheme, Readonly<Record<Operation, string>>>> = {
  s3: {
    putIfAbsent: "s3:PutObject",
    put: "s3:PutObject and s3:AbortMultipartUpload",
    get: "s3:GetObject, and s3:ListBucket (without it an absent key looks forbidden)",
    head: "s3:GetObject, and s3:ListBucket (without it an absent key looks forbidden)",
    list: "s3:ListBucket",
    delete: "s3:DeleteObject",
  },
  gs: {
    putIfAbsent: "storage.objects.create",
    put: "storage.objects.create and storage.objects.delete",
    get: "storage.objects.get and storage.objects.list",
    head: "storage.objects.get and storage.objects.list",
    list: "storage.objects.list",
    delete: "storage.objects.delete",
  },
  az: {
    putIfAbsent: `Write ${AZURE_WRITER}`,
    put: `Write ${AZURE_WRITER}`,
    get: `Read ${AZURE_READER}`,
    head: `Read ${AZURE_READER}`,
    list: `List ${AZURE_READER}`,
    delete: `Delete ${AZURE_WRITER}`,
  },
};

/** Codes of errors that a retry can solve, whatever the status. */
const transientCodes = new Set([
  "RequestTimeout",
  "RequestTimeTooSkewed",
  "SlowDown",
  "Throttling",
  "ThrottlingException",
  "TooManyRequests",
  "RequestThrottled",
  "IncompleteBody",
  "BadDigest",
  "XAmzContentSHA256Mismatch",
  "NoSuchUpload",
  "InternalError",
  "ServiceUnavailable",
  "Md5Mismatch",
  // Another upload of the same key has finished, which discards the blocks of this one.
  "InvalidBlockList",
]);

/** The codes that are classified by name, because their status suggests the wrong remedy. */
const namedCodes = new Map<string, Classification>([
  [
    "orgPolicyConstraintFailed",
    [
      "BucketAccessDenied",
      "A policy of your Google Cloud organization forbids the request. Make the bucket meet the constraint in the message, or exempt its project.",
    ],
  ],
  ["EntityTooLarge", ["BucketRequestTooLarge"]],
  ["InvalidObjectState", ["ObjectArchived"]],
  ["BlobArchived", ["ObjectArchived"]],
  ["BlobBeingRehydrated", ["ObjectArchived"]],
  [
    "AuthorizationFailure",
    [
      "BucketAccessDenied",
      "Check the credentials, and that the network rules of the storage account admit this machine.",
    ],
  ],
  [
    "KeyBasedAuthenticationNotPermitted",
    [
      "BucketAccessDenied",
      "Remove the account key or SAS, and use a workload or managed identity.",
    ],
  ],
  [
    "HierarchicalNamespace",
    ["BucketRequestInvalid", "Use a storage account without a hierarchical namespace."],
  ],
]);

const expiredCodes = new Set(["ExpiredToken", "ExpiredTokenException", "TokenRefreshRequired"]);

const credentialCodes = new Set([
  "CredentialsProviderError",
  "TokenProviderError",
  "ProviderError",
]);

/**
 * Matches three errors: Google's client finds no credentials, a private key is malformed, or the
 * authorization header contains a line break.
 */
const unusableCredentials =
  /^Error: Could not (load|refresh) .*credentials|^ERR_OSSL_|^ERR_INVALID_CHAR: .*authorization/i;

/**
 * Matches the codes for an unknown access key. Some stores send them with status 404, although the
 * object may exist.
 */
const unknownUser = /(User|AccessKey)\w*NotFound|NoSuchUser/i;

const tlsPattern =
  /^(CERT_|ERR_TLS_|ERR_SSL_|DEPTH_ZERO_|SELF_SIGNED_|UNABLE_TO_(VERIFY|GET_ISSUER)|EPROTO$|HOSTNAME_MISMATCH)/;

const nodeCodePattern =
  /\b(ECONNREFUSED|ECONNRESET|ENOTFOUND|EAI_AGAIN|EPROTO|EPIPE|ETIMEDOUT|EHOSTUNREACH|ENETUNREACH)\b/;

const retried = "MetaMaster retries.";

/**
 * Turns a store's failed request into a `MetaMasterError`, whose code says what the failure means
 * for us. Secrets are removed from the store's message.
 */
export function storeError(failure: StoreFailure, context: ErrorContext): MetaMasterError {
  const { status, code, message, requestId } = failure;
  const statusAndCode = status === undefined ? code : `${status} ${code}`;
  const why = `${statusAndCode}: ${redact(oneLine(message))}`;
  const [ourCode, hint] =
    status === undefined
      ? classifyWithoutResponse(code, message)
      : (namedCodes.get(code) ?? classifyResponse(status, code, message, context));
  return bucketError(ourCode, context, why, {
    cause: redactedCause(failure),
    hint,
    details: { status, storeCode: code, ...(requestId === undefined ? {} : { requestId }) },
  });
}

/** Our error code for a failure, and a hint if we know the cause better than the code says. */
type Classification = readonly [code: ErrorCode, hint?: string];

/** Chooses our error code and hint for a request that failed without a usable HTTP response. */
function classifyWithoutResponse(code: string, message: string): Classification {
  // The client refused to send the request.
  if (code === "Error" && message.startsWith("Region ")) {
    return [
      "BucketRequestInvalid",
      "Set `bucket.region` to the bucket's region, such as eu-central-1.",
    ];
  }
  if (credentialCodes.has(code) || unusableCredentials.test(`${code}: ${message}`)) {
    return ["BucketAccessDenied"];
  }
  if (tlsPattern.test(code)) {
    return [
      "BucketTlsInvalid",
      "Set `bucket.caFile` to the certificate of the store's CA, or correct `bucket.endpoint` (http or https, host name).",
    ];
  }
  if (code === "UnexpectedResponse") {
    return [
      "BucketUnavailable",
      `${retried} If this persists, check \`bucket.endpoint\` and any proxy in front of the store.`,
    ];
  }
  if (code === "ERR_PROXY_TUNNEL") {
    return [
      "BucketUnavailable",
      `${retried} If this persists, check HTTPS_PROXY and that the proxy admits this host, or add the host to NO_PROXY.`,
    ];
  }
  if (code === "ENOTFOUND" || code === "EAI_AGAIN") {
    return [
      "BucketUnavailable",
      `${retried} If this persists, check the host name in \`bucket.endpoint\` or \`bucket.url\`, the region, and DNS.`,
    ];
  }
  if (code === "ECONNREFUSED") {
    return [
      "BucketUnavailable",
      `${retried} If this persists, check \`bucket.endpoint\` and that the store is running, or the proxy if there is one.`,
    ];
  }
  if (code === "TimeoutError" || code === "ETIMEDOUT" || code === "ESOCKETTIMEDOUT") {
    return ["BucketTimeout"];
  }
  return ["BucketUnavailable", `${retried} If this persists, check the network to the store.`];
}

/** Chooses our error code and hint for a request that the store answered with an error status. */
function classifyResponse(
  status: number,
  code: string,
  message: string,
  context: ErrorContext,
): Classification {
  if (isStoreFull(status, code)) {
    return ["BucketFull"];
  }
  if (status === 413) return ["BucketRequestTooLarge"];
  if (expiredCodes.has(code)) {
    return ["BucketCredentialsExpired"];
  }
  const isUserUnknown = unknownUser.test(code);
  if (code === "NoSuchBucket" || (status === 404 && !transientCodes.has(code) && !isUserUnknown)) {
    return ["BucketNotFound"];
  }
  if (code === "RequestTimeTooSkewed") {
    return [
      "BucketUnavailable",
      `${retried} Correct this machine's clock (NTP): it differs from the store's by minutes.`,
    ];
  }
  if (code === "NotImplemented" || status === 501) {
    return [
      "BucketRequestInvalid",
      "Use another store: this one lacks a feature that MetaMaster needs (conditional create).",
    ];
  }
  if (isTransient(status, code)) {
    return ["BucketUnavailable"];
  }
  if (status === 401 || status === 403 || isUserUnknown || code === "InvalidToken") {
    return classifyDenial(code, context);
  }
  if ((status >= 300 && status < 400) || /region/i.test(message)) {
    return [
      "BucketRequestInvalid",
      "The bucket is in another region or store. Correct `bucket.region` or `bucket.endpoint`.",
    ];
  }
  return [
    "BucketRequestInvalid",
    "The store rejects the request. Check that `bucket.endpoint` is an object store of this kind.",
  ];
}

/** Returns whether an error response says that the store has no space left, or is over its quota. */
function isStoreFull(status: number, code: string): boolean {
  return status === 507 || /^(XMinioStorageFull|(XMinioAdminBucket)?QuotaExceeded)$/.test(code);
}

/** Returns whether a retry may succeed after an error response with this status and code. */
function isTransient(status: number, code: string): boolean {
  return (
    transientCodes.has(code) || status >= 500 || status === 429 || status === 408 || status === 409
  );
}

/** Returns `BucketAccessDenied` with a hint that lists the permissions that the operation needs. */
function classifyDenial(code: string, context: ErrorContext): Classification {
  const scheme = cloudSchemeOf(context.url);
  if (scheme === undefined) return ["BucketAccessDenied"];

  const needs = `The operation needs the permission ${permissions[scheme][context.operation]}.`;
  // This code points to a policy, because S3 has other codes for an unknown key or a wrong secret.
  if (scheme === "s3" && code === "AccessDenied" && context.operation.startsWith("put")) {
    return [
      "BucketAccessDenied",
      `Check the policies of the credentials and of the bucket. ${needs} No policy may require the header x-amz-server-side-encryption: use the bucket's default encryption instead.`,
    ];
  }
  return ["BucketAccessDenied", `Check the credentials. ${needs}`];
}

/**
 * Returns whether the store has lost an upload in parts, so that the whole upload must be repeated.
 */
export function isUploadLost(error: MetaMasterError): boolean {
  return error.details["storeCode"] === "NoSuchUpload";
}

/** Extracts the HTTP status, code, message and request ID from an error of a client or of Node. */
export function failureOf(error: unknown): StoreFailure {
  if (error instanceof StoreRejection) return error.failure;
  if (typeof error !== "object" || error === null) {
    return { status: undefined, code: "Error", message: String(error) };
  }

  const status = numberAt(error, "$metadata", "httpStatusCode");
  const name = textAt(error, "name");
  const nodeCode = textAt(error, "code");
  // The AWS SDK has the store's code in `Code` or `name`, Node has it in `code`.
  const code =
    status === undefined ? (nodeCode ?? name) : (textAt(error, "Code") ?? name ?? nodeCode);
  // If a response is not XML, the AWS SDK's message only says why it can't be parsed.
  const message =
    textAt(error, "$responseBodyText") ?? textAt(error, "message") ?? messageOf(error);
  const requestId = textAt(Reflect.get(error, "$metadata"), "requestId");
  if (code !== undefined && code !== "" && code !== "Error") {
    return { status, code, message, requestId };
  }

  // Under jest the AWS SDK wraps Node's errors and drops their code, but not the text.
  const nodeCodeInText = status === undefined ? nodeCodePattern.exec(message)?.[0] : undefined;
  return { status, code: nodeCodeInText ?? "Error", message, requestId };
}

/** Returns `object[key]` if that is a string, and otherwise undefined. */
function textAt(object: unknown, key: string): string | undefined {
  if (typeof object !== "object" || object === null) return undefined;
  const value: unknown = Reflect.get(object, key);
  return typeof value === "string" ? value : undefined;
}

/** Returns `object[outer][inner]` if that is a number, and otherwise undefined. */
function numberAt(object: object, outer: string, inner: string): number | undefined {
  const found: unknown = Reflect.get(object, outer);
  if (typeof found !== "object" || found === null) return undefined;
  const value: unknown = Reflect.get(found, inner);
  return typeof value === "number" ? value : undefined;
}
