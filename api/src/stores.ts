/**
 * The kinds of object store that MetaMaster reaches over the network, by the scheme of their URLs.
 * Each has an example URL for messages.
 */
export const CLOUD_STORES = {
  s3: "s3://bucket/prefix",
  gs: "gs://bucket/prefix",
  az: "az://account.blob.core.windows.net/container/prefix",
} as const;

/** The scheme of a kind of store. A `Record` with these keys fails to compile if it lacks one. */
export type CloudScheme = keyof typeof CLOUD_STORES;

/** Returns the scheme of a URL such as `s3://bucket`, or undefined unless it is a cloud store's. */
export function cloudSchemeOf(url: string): CloudScheme | undefined {
  const [scheme = ""] = url.split(":");
  return isCloudScheme(scheme) ? scheme : undefined;
}

function isCloudScheme(scheme: string): scheme is CloudScheme {
  return Object.hasOwn(CLOUD_STORES, scheme);
}
