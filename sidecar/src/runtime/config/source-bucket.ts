import type { Config } from "./config-schema.ts";

/**
 * The store of `bootstrapFrom`. It takes all settings from `bucket` or none, so that no credentials
 * go to another endpoint.
 */
export function sourceBucketOf(
  bucket: Config["bucket"],
  source: NonNullable<Config["bootstrapFrom"]>,
): Config["bucket"] {
  const { url, member: _member, slot: _slot, time: _time, backup: _backup, ...own } = source;
  const isSameStore =
    new URL(url).protocol === new URL(bucket.url).protocol &&
    Object.values(own).every((value) => value === undefined);
  return { ...(isSameStore ? bucket : own), url };
}
