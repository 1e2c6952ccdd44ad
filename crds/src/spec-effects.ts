import type { Spec } from "./spec.ts";

/** How a change of a field takes effect. */
export const effectTexts = {
  AtOnce: "The operator applies it to the existing objects.",
  Reload: "The sidecars apply it within seconds, and no master restarts.",
  NewPods: "The pods are replaced, as update.policy says.",
  NewVolumes: "The members get new volumes one at a time, unless theirs only have to grow.",
  Never: "The API server rejects a change.",
} as const;

export type Effect = keyof typeof effectTexts;

type Effects<T> = { readonly [K in keyof T]-?: Effect | Effects<NonNullable<T[K]>> };

/**
 * `Reload` reaches all members at once, so it is only for fields of which no valid value stops a
 * member. A wrong bucket, lease or health check does, and must prove itself in one pod first.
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
  volumeClaimTemplate: {
    metadata: { name: "Never", labels: "AtOnce", annotations: "AtOnce" },
    spec: "NewVolumes",
  },
  durability: "NewPods",
  barrier: "NewPods",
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

/** `path` starts below the spec. Undefined: it is unknown, or its fields have different effects. */
export function effectOf(path: readonly string[]): Effect | undefined {
  let node: unknown = effects;
  for (const name of path) if (!isEffect(node)) node = Reflect.get(Object(node), name);
  return isEffect(node) ? node : undefined;
}

function isEffect(value: unknown): value is Effect {
  return typeof value === "string" && value in effectTexts;
}
