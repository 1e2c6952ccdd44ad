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

/** Without any, `bootstrap.from` uses those of `spec.bucket`. */
export function hasStoreSettings(store: Store): boolean {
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
  const [one = "", other = ""] = [a, b].map(({ url }) => `${url.replace(/\/+$/, "")}/`);
  return a.endpoint === b.endpoint && (one.startsWith(other) || other.startsWith(one));
}

/** Tells apart the places that hold different objects. */
export function locationOf({ url, endpoint }: Store): string {
  return endpoint === undefined ? url : `${url} at ${endpoint}`;
}
