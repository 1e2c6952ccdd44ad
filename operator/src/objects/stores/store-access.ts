import type { V1Volume, V1VolumeMount } from "@kubernetes/client-node";
import type { Spec } from "../../../../crds/src/index.ts";

// The settings, Secrets and mounts with which a container reaches an object store.

/** The location of an object store and the Secrets for it, as the spec gives them. */
export type Store = Spec["bucket"];

/** The start of the names of a store's volumes, which are mounted in `/etc`. */
const PREFIXES = { main: "metamaster", source: "metamaster-source", backup: "metamaster-backup" };

type Use = keyof typeof PREFIXES;
/**
 * Object stores by purpose: the cluster's bucket, the source of `bootstrap.from`, and the backups.
 */
export type Stores = { readonly [U in Use]?: Store | undefined };

/**
 * Converts a store in the spec to its section of the sidecar's configuration file. Each Secret
 * becomes the path at which it is mounted. Undefined values are left out when the file is written.
 */
export function storeSettings(store: Store, use: Use): Readonly<Record<string, unknown>> {
  const path = `/etc/${PREFIXES[use]}`;
  return {
    url: store.url,
    region: store.region,
    endpoint: store.endpoint,
    forcePathStyle: store.forcePathStyle,
    credentialsDirectory: store.credentials && `${path}-credentials`,
    encryptionKeysDirectory: store.encryption && `${path}-keys`,
    originalUrl: store.originalUrl,
    caFile: store.ca && `${path}-ca/${store.ca.key}`,
  };
}

/**
 * Returns the stores that a member uses: its bucket, and the source of `bootstrap.from` if that is
 * set. Without a URL, that source is the store of `spec.backup`.
 */
export function memberStores({ bucket, bootstrap: { from }, backup }: Spec): Stores {
  if (from === undefined) return { main: bucket };
  const { url } = from;
  return {
    main: bucket,
    ...(url === undefined ? { backup: backup?.bucket } : { source: { ...from, url } }),
  };
}

/** Whether `bootstrap.from` refers to the same endpoint and prefix as `spec.backup`. */
export function startsFromOwnBackups(spec: Spec): boolean {
  const source = sourceStore(spec);
  const own = spec.backup?.bucket;
  return (
    source !== undefined && own !== undefined && contains(source, own) && contains(own, source)
  );
}

/**
 * Returns the store that the members read for `bootstrap.from`, if any. A source that has only a
 * URL gets the other settings from `spec.bucket`, if both URLs have the same scheme.
 */
export function sourceStore(spec: Spec): Store | undefined {
  const { source, backup } = memberStores(spec);
  if (source === undefined || hasStoreSettings(source)) return source ?? backup;
  const [scheme, mainScheme] = [source, spec.bucket].map(({ url }) => url.split(":")[0]);
  return scheme === mainScheme ? { ...spec.bucket, url: source.url } : source;
}

/** Whether a store has any setting besides its URL. */
function hasStoreSettings(store: Store): boolean {
  const { url: _url, ...settings } = storeSettings(store, "source");
  return Object.values(settings).some((value) => value !== undefined);
}

/**
 * Returns a volume for each Secret of these stores: credentials, CA and encryption keys. They are
 * optional, so that the pod starts without a Secret and the sidecar can report what is missing.
 */
export function storeVolumes(stores: Stores): V1Volume[] {
  return (["main", "source", "backup"] as const).flatMap((use) => {
    const { credentials, ca, encryption: keys } = stores[use] ?? {};
    return Object.entries({ credentials, ca, keys }).flatMap(([suffix, field]) =>
      field === undefined
        ? []
        : {
            name: `${PREFIXES[use]}-${suffix}`,
            secret: { secretName: field.secretRef.name, optional: true },
          },
    );
  });
}

/** Returns a read-only mount in `/etc` for each Secret of these stores. */
export function storeMounts(stores: Stores): V1VolumeMount[] {
  return storeVolumes(stores).map(({ name }) => ({
    name,
    mountPath: `/etc/${name}`,
    readOnly: true,
  }));
}

/**
 * Whether two stores have the same endpoint, and their prefixes are equal or one contains the
 * other.
 */
export function overlap(a: Store, b: Store): boolean {
  return contains(a, b) || contains(b, a);
}

/**
 * Whether both stores have the same endpoint, and the prefix of `b` equals or lies inside that of
 * `a`.
 */
function contains(a: Store, b: Store): boolean {
  const [outer = "", inner = ""] = [a, b].map(({ url }) => `${url.replace(/\/+$/, "")}/`);
  return a.endpoint === b.endpoint && inner.startsWith(outer);
}

/**
 * Returns a text that identifies where a store's objects are: its URL, and its endpoint if it has
 * one.
 */
export function locationOf({ url, endpoint }: Store): string {
  return endpoint === undefined ? url : `${url} at ${endpoint}`;
}
