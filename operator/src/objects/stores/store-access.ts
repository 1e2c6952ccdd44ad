import type { V1Volume, V1VolumeMount } from "@kubernetes/client-node";
import type { Spec } from "../../../../crds/src/index.ts";

// The settings, Secrets and mounts with which a container reaches an object store.

export type Store = Spec["bucket"];

/** The start of the names of a store's volumes, which are mounted in `/etc`. */
const PREFIXES = { main: "metamaster", source: "metamaster-source", backup: "metamaster-backup" };

type Use = keyof typeof PREFIXES;
export type Stores = { readonly [U in Use]?: Store | undefined };

/** As in the sidecar's configuration file, where undefined values are left out. */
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

/** The stores that a member uses. `bootstrap.from` without a URL means that of the backups. */
export function memberStores({ bucket, bootstrap: { from }, backup }: Spec): Stores {
  if (from === undefined) return { main: bucket };
  const { url } = from;
  return {
    main: bucket,
    ...(url === undefined ? { backup: backup?.bucket } : { source: { ...from, url } }),
  };
}

/** Whether `bootstrap.from` names the store of `spec.backup`. */
export function startsFromOwnBackups(spec: Spec): boolean {
  const source = sourceStore(spec);
  const own = spec.backup?.bucket;
  return (
    source !== undefined && own !== undefined && contains(source, own) && contains(own, source)
  );
}

/** The store that the members read for `bootstrap.from`. */
export function sourceStore(spec: Spec): Store | undefined {
  const { source, backup } = memberStores(spec);
  if (source === undefined || hasStoreSettings(source)) return source ?? backup;
  const [scheme, mainScheme] = [source, spec.bucket].map(({ url }) => url.split(":")[0]);
  return scheme === mainScheme ? { ...spec.bucket, url: source.url } : source;
}

/** Without any, `bootstrap.from` uses those of `spec.bucket`. */
function hasStoreSettings(store: Store): boolean {
  const { url: _url, ...settings } = storeSettings(store, "source");
  return Object.values(settings).some((value) => value !== undefined);
}

/** Optional, so that the pod starts without a Secret and the sidecar can report what is missing. */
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

export function storeMounts(stores: Stores): V1VolumeMount[] {
  return storeVolumes(stores).map(({ name }) => ({
    name,
    mountPath: `/etc/${name}`,
    readOnly: true,
  }));
}

/** In the same store, the prefixes are equal or one contains the other. */
export function overlap(a: Store, b: Store): boolean {
  return contains(a, b) || contains(b, a);
}

function contains(a: Store, b: Store): boolean {
  const [outer = "", inner = ""] = [a, b].map(({ url }) => `${url.replace(/\/+$/, "")}/`);
  return a.endpoint === b.endpoint && inner.startsWith(outer);
}

/** Tells apart the places that hold different objects. */
export function locationOf({ url, endpoint }: Store): string {
  return endpoint === undefined ? url : `${url} at ${endpoint}`;
}
