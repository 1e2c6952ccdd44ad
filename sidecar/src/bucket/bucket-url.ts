import { fileURLToPath } from "node:url";
import { MetaMasterError } from "../base/errors.ts";
import { redact } from "./store-errors.ts";

/** Why the URL is invalid, without asking a store. Undefined if it is valid. */
export function bucketUrlFault(text: string): string | undefined {
  if (!URL.canParse(text)) return "it is not a URL";
  const url = new URL(text);
  if (url.username !== "" || url.password !== "")
    return "it contains credentials, which would end up in logs. Pass them the way the store's SDK expects";
  if (url.search !== "" || url.hash !== "")
    return "it contains a ? or a #; options have their own settings";
  if (url.protocol === "file:" && url.host !== "")
    return "a file URL has three slashes (file:///folder)";
  if (!isDecodable(url))
    return "a % in its path must be written as %25, and a folder's name can't contain %2F";
  if (url.protocol === "file:") return undefined;
  if (!["s3:", "gs:", "az:"].includes(url.protocol)) return `the scheme ${url.protocol} is unknown`;
  if (url.port !== "") return "a bucket has no port; set the address of the store in `endpoint`";
  if (url.protocol === "az:") return azureFault(url);
  const bucket = url.hostname;
  if (bucket === "") return "it has no bucket name";
  if (/--xa?-s3$/.test(bucket))
    return "S3 Express One Zone is not supported. Use a general purpose bucket, and `barrier.waitFor: Standby` for fast writes";
  return /^[A-Za-z0-9][A-Za-z0-9._-]{1,220}[A-Za-z0-9]$/.test(bucket)
    ? undefined
    : `${JSON.stringify(bucket)} is not a valid bucket name`;
}

function azureFault({ hostname, pathname }: URL): string | undefined {
  const container = pathname.split("/")[1] ?? "";
  if (!/^[a-z0-9]{3,24}(\.[a-z0-9-]+){2,}$/.test(hostname) || container === "")
    return "the form for Azure is az://ACCOUNT.blob.core.windows.net/CONTAINER/PREFIX";
  return /^(?=.{3,63}$)[a-z0-9]+(-[a-z0-9]+)*$/.test(container)
    ? undefined
    : `${JSON.stringify(container)} is not a valid container name`;
}

function isDecodable(url: URL): boolean {
  try {
    if (url.protocol === "file:") fileURLToPath(url);
    else decodeURIComponent(url.pathname);
    return true;
  } catch {
    return false;
  }
}

/** Parses and validates a bucket's URL, without asking a store. Throws `BucketUrlInvalid`. */
export function parseBucketUrl(text: string): URL {
  const why = bucketUrlFault(text);
  if (why === undefined) return new URL(text);
  throw new MetaMasterError(
    "BucketUrlInvalid",
    `The bucket URL ${JSON.stringify(redactedUrl(text))} is invalid: ${why}.`,
  );
}

/**
 * Makes a URL safe to show in a message. It hides everything before an @ or after a ?: an invalid
 * URL may have a password anywhere there.
 */
export function redactedUrl(text: string): string {
  return redact(text.replace(/[?#].*$/s, "?***").replace(/^.*@/s, "***@"));
}
