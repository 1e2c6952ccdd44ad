import { MetaMasterError } from "../base/errors.ts";
import type { ClusterIdentity } from "./log-types.ts";

/**
 * Where the configuration expects an encrypted cluster. Everything in the bucket can be copied, so
 * only the configuration can say which cluster is the right one.
 */
export interface ClusterLocation {
  /** The setting `bucket.url`. A new cluster records it. */
  readonly url: string;
  /** The setting `bucket.originalUrl`: where a cluster that was moved had been created. */
  readonly originalUrl?: string | undefined;
}

/**
 * Normalizes a bucket's URL for comparisons. It removes repeated and trailing slashes and the
 * query, and makes the percent-encoding of the path uniform.
 */
export function canonicalUrl(text: string): string {
  const { protocol, host, pathname } = new URL(text);
  const segments = pathname.split("/").filter((segment) => segment !== "");
  const path = segments.map((segment) => `/${encodeURI(decodeURIComponent(segment))}`).join("");
  const absolutePath = path === "" ? "/" : path;
  return `${protocol}//${host}${absolutePath}`;
}

/**
 * Throws `ClusterCopied` (invalid) if an encrypted cluster was created neither at `location.url`
 * nor at `location.originalUrl`, which means that its objects were copied here. Without encryption,
 * `location` is undefined and nothing is checked, because anyone who can copy the objects can then
 * change them too.
 */
export function checkLocation(
  { url: created }: ClusterIdentity,
  location: ClusterLocation | undefined,
): void {
  if (location === undefined) return;
  const { url, originalUrl = url } = location;
  if (created === canonicalUrl(url) || created === canonicalUrl(originalUrl)) return;
  throw new MetaMasterError(
    "ClusterCopied",
    `${url} holds the objects of the encrypted cluster that was created at ${created ?? "another URL"}.`,
    { details: { url, created } },
  );
}
