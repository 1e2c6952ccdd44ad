/**
 * The name of a test file decides which project runs it, and so what the test may need:
 *
 * - `unit`: `x.test.ts` next to the code. Needs nothing.
 * - `e2e`: `x.test.ts` in `e2e/`. Needs RocksDB's tools and object stores.
 * - `kube`: `x.kube.test.ts`. Needs a Kubernetes API server.
 * - `cluster`: `x.cluster.test.ts`. Needs a whole Kubernetes cluster.
 * - `timing`: `timing.cluster.test.ts`. Needs a whole cluster and an otherwise idle machine.
 */
export const common = {
  testEnvironment: "<rootDir>/scripts/jest-environment.js",
  extensionsToTreatAsEsm: [".ts"],
  transform: {
    "^.+\\.ts$": [
      "@swc/jest",
      { jsc: { target: "es2024", parser: { syntax: "typescript" } }, module: { type: "es6" } },
    ],
  },
  modulePathIgnorePatterns: ["<rootDir>/dist/", "<rootDir>/.cache/"],
};

const kube = "[./]kube\\.test\\.ts$";
const cluster = "[./]cluster\\.test\\.ts$";
const timing = "/timing\\.cluster\\.test\\.ts$";
/** CI leaves these out. e2e/README.md says what covers them there. */
const slow =
  process.env.METAMASTER_ALL_TESTS === "true"
    ? []
    : [
        "/provider\\.cluster\\.test\\.ts$",
        "/scenarios/full/",
        "/third-party\\.cluster\\.test\\.ts$",
        "/outages\\.cluster\\.test\\.ts$",
        "/e2e/cli/damaged-history\\.test\\.ts$",
        "/e2e/failover/binlog\\.test\\.ts$",
      ];

export default {
  // More clusters that start at once on two CPUs let their leases expire.
  maxConcurrency: 3,
  testSequencer: "<rootDir>/scripts/jest-sequencer.js",
  projects: [
    {
      ...common,
      displayName: "unit",
      testMatch: [
        "<rootDir>/api/**/*.test.ts",
        "<rootDir>/crds/**/*.test.ts",
        "<rootDir>/operator/**/*.test.ts",
        "<rootDir>/kubectl/**/*.test.ts",
        "<rootDir>/sidecar/**/*.test.ts",
        "<rootDir>/examples/**/*.test.ts",
      ],
      testPathIgnorePatterns: ["/node_modules/", kube],
    },
    {
      ...common,
      displayName: "e2e",
      testMatch: ["<rootDir>/e2e/**/*.test.ts"],
      testPathIgnorePatterns: ["/node_modules/", kube, cluster, ...slow],
    },
    { ...common, displayName: "kube", testRegex: kube },
    {
      ...common,
      displayName: "cluster",
      testRegex: cluster,
      testPathIgnorePatterns: ["/node_modules/", timing, ...slow],
    },
    { ...common, displayName: "timing", testRegex: timing },
  ],
};
