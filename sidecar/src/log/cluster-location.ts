import { MetaMasterError } from "../base/errors.ts";
import type { ClusterIdentity } from "./log-types.ts";

/**
 * Where the configuration expects an encrypted cluster. Everything in the bucket can be copied, so
 * only the configuration can say which cluster is the right one (docs/decisions/0022).
 */
export interface ClusterLocation {
  /** `bucket.url`. A new cluster records it. */
  readonly url: string;
  /** `bucket.originalUrl`. */
  readonly originalUrl?: string | undefined;
}

/**
 * Normalizes a bucket's URL for comparisons. The result is the same for all spellings of a prefix.
 */
export function canonicalUrl(text: string): string {
  const { protocol, host, pathname } = new URL(text);
  const segments = pathname.split("/").filter((segment) => segment !== "");
  const path = segments.map((segment) => `/${encodeURI(decodeURIComponent(segment))}`).join("");
  return `${protocol}//${host}${path === "" ? "/" : path}`;
}

/**
 * Refuses an encrypted cluster whose objects were copied from another prefix. Throws
 * `ClusterCopied` (invalid) if the cluster was created at another URL. `location`: undefined
 * without encryption, because anyone who can copy the objects can then change them too.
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
