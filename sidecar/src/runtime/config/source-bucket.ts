import type { Config } from "./config-schema.ts";

type Source = NonNullable<Config["bootstrap"]["from"]>;

/** The settings of a source that describe its store, apart from the URL. */
export function storeSettingsOf(source: Source): Omit<Config["bucket"], "url"> {
  const { url: _url, member: _member, slot: _slot, time: _time, backup: _backup, ...own } = source;
  return own;
}

/**
 * The store of `bootstrap.from`, which without a URL is that of the backups. It takes all settings
 * from `bucket` or none, so that no credentials go to another endpoint.
 */
export function sourceBucketOf({
  bucket,
  backup,
  bootstrap: { from },
}: Config): Config["bucket"] | undefined {
  if (from === undefined) return undefined;
  const { url } = from;
  if (url === undefined) return backup?.bucket;
  const own = storeSettingsOf(from);
  const isSameStore =
    new URL(url).protocol === new URL(bucket.url).protocol &&
    Object.values(own).every((value) => value === undefined);
  return { ...(isSameStore ? bucket : own), url };
}

/** Whether `bootstrap.from` names the store of `backup`. */
export function startsFromOwnBackups(config: Config): boolean {
  const [source, own] = [sourceBucketOf(config), config.backup?.bucket].map(
    (store) => store && `${store.url.replace(/\/+$/, "")} ${store.endpoint}`,
  );
  return source !== undefined && source === own;
}
