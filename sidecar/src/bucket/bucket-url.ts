import { fileURLToPath } from "node:url";
import { cloudSchemeOf, type CloudScheme } from "../../../api/src/stores.ts";
import { MetaMasterError } from "../base/errors.ts";
import { redact } from "./store-errors.ts";

/**
 * Returns the reason why a bucket URL is invalid, or undefined if it is valid. Sends no request.
 */
export function bucketUrlFault(text: string): string | undefined {
  if (!URL.canParse(text)) return "it is not a URL";
  const url = new URL(text);
  if (url.username !== "" || url.password !== "") {
    return "it contains credentials, which would end up in logs. Pass them the way the store's SDK expects";
  }
  if (url.search !== "" || url.hash !== "") {
    return "it contains a ? or a #; options have their own settings";
  }
  if (url.protocol === "file:" && url.host !== "") {
    return "a file URL has three slashes (file:///folder)";
  }
  if (!isDecodable(url)) {
    return "a % in its path must be written as %25, and a folder's name can't contain %2F";
  }

  if (url.protocol === "file:") return undefined;
  const scheme = cloudSchemeOf(url.protocol);
  if (scheme === undefined) return `the scheme ${url.protocol} is unknown`;
  if (url.port !== "") return "a bucket has no port; set the address of the store in `endpoint`";
  return faultFinders[scheme](url);
}

/** The function that checks the URLs of each kind of cloud store. */
const faultFinders: Readonly<Record<CloudScheme, (url: URL) => string | undefined>> = {
  s3: bucketNameFault,
  gs: bucketNameFault,
  az: azureFault,
};

/** Returns the reason why the bucket's name in a URL is invalid, or undefined if it is valid. */
function bucketNameFault({ hostname: bucket }: URL): string | undefined {
  if (bucket === "") return "it has no bucket name";
  if (/--xa?-s3$/.test(bucket)) {
    return "S3 Express One Zone is not supported. Use a general purpose bucket, and `barrier.waitFor: Standby` for fast writes";
  }
  return /^[A-Za-z0-9][A-Za-z0-9._-]{1,220}[A-Za-z0-9]$/.test(bucket)
    ? undefined
    : `${JSON.stringify(bucket)} is not a valid bucket name`;
}

/** Returns the reason why an `az://` URL is invalid, or undefined if it is valid. */
function azureFault({ hostname, pathname }: URL): string | undefined {
  const container = pathname.split("/")[1] ?? "";
  if (!/^[a-z0-9]{3,24}(\.[a-z0-9-]+){2,}$/.test(hostname) || container === "") {
    return "the form for Azure is az://ACCOUNT.blob.core.windows.net/CONTAINER/PREFIX";
  }
  return /^(?=.{3,63}$)[a-z0-9]+(-[a-z0-9]+)*$/.test(container)
    ? undefined
    : `${JSON.stringify(container)} is not a valid container name`;
}

/** Returns whether the percent-encoding in the URL's path can be decoded. */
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
 * Returns the URL in a form that is safe to show in a message. Everything before an @ or after a ?
 * or # is hidden, because an invalid URL may have a password anywhere in those places.
 */
export function redactedUrl(text: string): string {
  // With an @ after the ? or #, those two parts overlap and cover the whole URL.
  if (/[?#].*@/s.test(text)) return "***";
  return redact(text.replace(/[?#].*$/s, "?***").replace(/^.*@/s, "***@"));
}
