/**
 * The name of a test file decides which project runs it, and so what the test may need:
 *
 * - `unit`: `x.test.ts` next to the code, and in `e2e/docs/`. Needs nothing.
 * - `smoke`: `x.test.ts` in `e2e/smoke/`. Needs the build.
 *
 * `make test` runs those two, and `make test-system` the others:
 *
 * - `slow`: `x.slow.test.ts`. Needs nothing but 15 s or more of a processor.
 * - `integration`: `x.test.ts` in `e2e/`, and `x.root.test.ts`. Needs root, RocksDB's tools and
 *   object stores.
 * - `kube`: `x.kube.test.ts`. Needs a Kubernetes API server.
 * - `cluster`: `x.cluster.test.ts`. Needs a whole Kubernetes cluster.
 * - `timing`: `timing.cluster.test.ts`. Needs a whole cluster and an otherwise idle machine.
 */
export const common = {
  testEnvironment: "<rootDir>/scripts/jest-environment.js",
  cacheDirectory: "<rootDir>/.cache/jest",
  extensionsToTreatAsEsm: [".ts"],
  transform: {
    "^.+\\.ts$": [
      "@swc/jest",
      { jsc: { target: "es2024", parser: { syntax: "typescript" } }, module: { type: "es6" } },
    ],
  },
  modulePathIgnorePatterns: ["<rootDir>/dist/", "<rootDir>/.cache/"],
};

const sharedModules = { ...common, testRunner: "<rootDir>/scripts/jest-shared-modules.js" };

const slow = "\\.slow\\.test\\.ts$";
const root = "\\.root\\.test\\.ts$";
const kube = "[./]kube\\.test\\.ts$";
const cluster = "[./]cluster\\.test\\.ts$";
const timing = "/timing\\.cluster\\.test\\.ts$";
/** CI leaves these out. e2e/README.md says what covers them there. */
const notInCi =
  process.env.METAMASTER_ALL_TESTS === "true"
    ? []
    : [
        "/node-faults\\.cluster\\.test\\.ts$",
        "/scenarios/full/",
        "/third-party\\.cluster\\.test\\.ts$",
        "/outages\\.cluster\\.test\\.ts$",
        "/e2e/cli/(damaged-history|shared-outage|backup-store-full)\\.test\\.ts$",
        "/e2e/failover/binlog\\.test\\.ts$",
      ];

export default {
  // More clusters that start at once on two CPUs let their leases expire.
  maxConcurrency: 3,
  testTimeout: 120_000,
  testSequencer: "<rootDir>/scripts/jest-sequencer.js",
  projects: [
    {
      ...sharedModules,
      displayName: "unit",
      testMatch: ["<rootDir>/{api,crds,operator,kubectl,sidecar,examples,e2e/docs}/**/*.test.ts"],
      testPathIgnorePatterns: ["/node_modules/", slow, root, kube],
    },
    { ...sharedModules, displayName: "smoke", testMatch: ["<rootDir>/e2e/smoke/*.test.ts"] },
    { ...sharedModules, displayName: "slow", testRegex: slow },
    {
      ...common,
      displayName: "integration",
      testMatch: ["<rootDir>/e2e/**/*.test.ts", "<rootDir>/**/*.root.test.ts"],
      testPathIgnorePatterns: [
        "/node_modules/",
        "/e2e/(docs|smoke)/",
        slow,
        kube,
        cluster,
        ...notInCi,
      ],
    },
    { ...common, displayName: "kube", testRegex: kube },
    {
      ...common,
      displayName: "cluster",
      testRegex: cluster,
      testPathIgnorePatterns: ["/node_modules/", timing, ...notInCi],
    },
    { ...common, displayName: "timing", testRegex: timing },
  ],
};
