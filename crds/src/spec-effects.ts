import type { Spec } from "./spec.ts";

/** The ways in which a change of the spec takes effect, with their texts for the API reference. */
export const effectTexts = {
  AtOnce: "The operator applies the change to the existing objects.",
  Reload: "The sidecars apply the change within seconds, and no master restarts.",
  NewPods: "The pods are replaced according to update.policy.",
  NewVolumes:
    "The members get new volumes one at a time, unless the existing volumes only need to be expanded.",
  Never: "The API server rejects a change.",
} as const;

/** How a change of a field takes effect. */
export type Effect = keyof typeof effectTexts;

/** Requires an effect for each field of `T`, or else for each of that field's subfields. */
type Effects<T> = { readonly [K in keyof T]-?: Effect | Effects<NonNullable<T[K]>> };

/**
 * The effect of changing each field of the spec. `Reload` reaches all members at once, so use it
 * only if no valid value can stop a member. A wrong bucket, lease or health check can, so such a
 * change must be tried in one pod first.
 */
const effects: Effects<Spec> = {
  replicas: "AtOnce",
  bucket: {
    url: "Never",
    region: "NewPods",
    endpoint: "NewPods",
    forcePathStyle: "NewPods",
    credentials: "NewPods",
    encryption: "NewPods",
    originalUrl: "NewPods",
    ca: "NewPods",
  },
  template: "NewPods",
  masterContainer: "NewPods",
  dataDirectory: "NewPods",
  exclude: "NewPods",
  databases: "NewPods",
  harmlessFilters: "NewPods",
  volumeClaimTemplate: {
    metadata: { name: "Never", labels: "AtOnce", annotations: "AtOnce" },
    spec: "NewVolumes",
  },
  durability: "NewPods",
  barrier: { waitFor: "NewPods", maxBacklog: "Reload", maxBacklogAge: "Reload" },
  wal: "Reload",
  checkpoint: "Reload",
  retention: "Reload",
  restoreInPlace: "Reload",
  failover: { detection: "NewPods", leaseDuration: "NewPods", restartGrace: "Reload" },
  health: "NewPods",
  stop: "NewPods",
  switchover: "AtOnce",
  update: "AtOnce",
  primaryService: "AtOnce",
  primaryPlacement: "AtOnce",
  primaryEviction: "AtOnce",
  bootstrap: { type: "Never", from: "NewPods" },
  backup: "AtOnce",
  deletionPolicy: "AtOnce",
  gate: "NewPods",
  sidecar: {
    image: "NewPods",
    imagePullPolicy: "NewPods",
    resources: "NewPods",
    watchdogResources: "NewPods",
    env: "NewPods",
    tls: "NewPods",
  },
  logging: "Reload",
  serviceAccount: { name: "NewPods", annotations: "AtOnce" },
  inheritedMetadata: "AtOnce",
};

/**
 * Returns how a change of a field takes effect. `path` is relative to the spec, such as `["bucket",
 * "url"]`. Any path below a field with one effect has that effect. Returns undefined for other
 * unknown fields, and for a field whose subfields each have their own effect.
 */
export function effectOf(path: readonly string[]): Effect | undefined {
  let node: unknown = effects;
  for (const name of path) {
    if (!isEffect(node)) node = Reflect.get(Object(node), name);
  }
  return isEffect(node) ? node : undefined;
}

function isEffect(value: unknown): value is Effect {
  return typeof value === "string" && value in effectTexts;
}
