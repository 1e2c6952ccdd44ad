const sidecarCore = [
  "base",
  "formats",
  "bucket",
  "kube",
  "log",
  "replica",
  "election",
  "master",
  "successor",
];
const belowApp = [
  ...sidecarCore,
  "member",
  "config",
  "metrics",
  "pod",
  "http",
  "peer",
  "durability",
];
const ANYTHING = [""];

/**
 * What each folder may import from its neighbors, from the lowest layer to the highest. An import
 * is checked in the table of the closest folder that contains both files. Files directly in that
 * folder may import all of it. `tests` is what test code may import in addition.
 *
 * @type {Record<string, { rows: Record<string, string[]>; tests?: string[] }>}
 */
export const layers = {
  ".": {
    rows: {
      crds: [],
      sidecar: [],
      operator: ["crds", "sidecar/src/base"],
      "operator/src/main.ts": ["crds", "sidecar/src/base", "sidecar/src/http"],
      kubectl: ["crds", "sidecar", "operator"],
    },
    tests: ["sidecar", "e2e"],
  },
  sidecar: { rows: { src: [], sim: ["src"] }, tests: ["sim"] },
  "sidecar/src": {
    rows: {
      base: [],
      formats: ["base"],
      bucket: ["base"],
      kube: ["base"],
      log: ["base", "formats", "bucket"],
      replica: ["base", "formats", "bucket", "log"],
      election: ["base", "formats", "kube", "log"],
      master: ["base", "bucket"],
      successor: ["base", "formats", "log", "election"],
      member: sidecarCore,
      "election/testing": ["base", "formats", "kube", "log", "member"],
      config: ["base", "bucket", "election"],
      peer: ["base", "config"],
      metrics: ["base", "bucket", "replica", "successor", "member"],
      pod: ["base", "kube", "master", "member"],
      http: ["base", "formats", "bucket", "replica", "master", "member", "config", "pod"],
      durability: ["base", "formats", "master", "member", "config"],
      trial: ["base", "formats", "replica", "master", "config", "durability"],
      ui: ["base", "formats", "log", "replica", "http"],
      app: belowApp,
      cli: [...belowApp, "trial", "ui", "app"],
      docs: [...belowApp, "app", "cli"],
    },
  },
  "sidecar/src/replica": {
    rows: {
      disk: [],
      follow: ["disk"],
      restore: ["disk"],
      ship: ["disk"],
      changes: ["disk", "restore"],
      verify: ["disk", "restore"],
      undo: ["disk", "restore", "ship"],
      backup: ["disk", "restore", "verify"],
      reconcile: ["disk", "follow", "restore"],
      testing: ANYTHING,
    },
    tests: ["testing", "ship/testing"],
  },
  "sidecar/src/replica/ship": {
    rows: { source: [], append: ["source"], checkpoint: ["source", "append"], testing: ANYTHING },
    tests: ["testing"],
  },
  "operator/src": {
    rows: {
      base: [],
      kube: ["base"],
      objects: ["base"],
      metrics: ["base"],
      members: ["base", "kube"],
      controller: ["base", "kube", "objects", "members"],
      testing: ANYTHING,
    },
    tests: ANYTHING,
  },
};
