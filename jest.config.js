import { globSync } from "node:fs";
import { casesOfTurn, FILES_OF_TURN, IS_ONE_TURN } from "./e2e/tools/all-tests.ts";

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
 * - `kind`: `x.kind.test.ts`. Needs root and cgroup v1, for a Docker engine of its own.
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

const slow = "\\.slow\\.test\\.ts$";
const root = "\\.root\\.test\\.ts$";
const kube = "[./]kube\\.test\\.ts$";
const cluster = "[./]cluster\\.test\\.ts$";
const kind = "\\.kind\\.test\\.ts$";
const timing = "/timing\\.cluster\\.test\\.ts$";
/** `make test-system` runs these files only in their own turn, because they take too long. */
const onlyInTheirTurn = globSync(
  [
    "e2e/cluster/node-faults.cluster.test.ts",
    "e2e/scenarios/full/*.test.ts",
    "e2e/scenarios/adopt/adopt.cluster.test.ts",
    "e2e/kind/*.test.ts",
    "e2e/release/{npm,release.kube}.test.ts",
    "e2e/scenarios/{third-party,outages,changes,quickstart,operations}.cluster.test.ts",
    "e2e/cli/{damaged-history,shared-outage,backup-store-full,upgrade}.test.ts",
    "e2e/cli/{strangers,peer-strangers,different-users,crash-dumps,silent-dns}.test.ts",
    "e2e/failover/{binlog,long-runs,second-mounts,scripted/peak-load}.test.ts",
    "e2e/{bucket/connections,changes/replayed-stream,ui/page}.test.ts",
    "e2e/chart/{alerts,rights.kube,statefulset-policy.kube}.test.ts",
    "kubectl/src/{plugin,commands/adopt,commands/adopt-tools,commands/adopt-signals}.kube.test.ts",
    "operator/src/{operator-limits,objects/resource-remedy}.kube.test.ts",
  ],
  { cwd: import.meta.dirname },
);
/** Every turn runs these. They look for lost writes, two primaries and data that doesn't open. */
const safetyFiles = globSync(
  [
    "e2e/failover/{masters,damage,journal,reply-proxy,sync-barrier,tails/lost-machines}.test.ts",
    "e2e/failover/scripted/{unprotected,late-evidence,listeners,changed-in-outage}.test.ts",
    "e2e/cli/{last-writes,disk-full,bucket-outage,switchover,accept-loss,halts}.test.ts",
    "e2e/cli/{native-replies,lease.kube}.test.ts",
    "e2e/{bucket/crash,rocksdb/oracle,samples/*}.test.ts",
    "sidecar/src/member/election/lease-election.kube.test.ts",
  ],
  { cwd: import.meta.dirname },
);
/** The other files of `integration` and `kube`. Each runs its basic tests in every fourth turn. */
const otherFiles = globSync(
  ["e2e/**/*.test.ts", "{operator,kubectl,sidecar}/**/*.{root,kube}.test.ts"],
  { cwd: import.meta.dirname },
)
  .filter((file) => !/^e2e\/(docs|smoke)\/|[./](slow|cluster|kind)\.test\.ts$/.test(file))
  .filter((file) => !safetyFiles.includes(file) && !onlyInTheirTurn.includes(file))
  .toSorted();
const isChosenByHand = process.env.FILES !== undefined;
const included = new Set([...FILES_OF_TURN, ...casesOfTurn(otherFiles, isChosenByHand ? 1 : 4)]);
const leftOut = IS_ONE_TURN
  ? [...onlyInTheirTurn, ...otherFiles].filter((file) => !included.has(file))
  : [];

export default {
  // More clusters that start at once on two CPUs let their leases expire.
  maxConcurrency: 3,
  testTimeout: 120_000,
  testSequencer: "<rootDir>/scripts/jest-sequencer.js",
  projects: [
    {
      ...common,
      displayName: "unit",
      testMatch: ["<rootDir>/{api,crds,operator,kubectl,sidecar,examples,e2e/docs}/**/*.test.ts"],
      testPathIgnorePatterns: ["/node_modules/", slow, root, kube],
    },
    { ...common, displayName: "smoke", testMatch: ["<rootDir>/e2e/smoke/*.test.ts"] },
    { ...common, displayName: "slow", testRegex: slow },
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
        kind,
        ...leftOut,
      ],
    },
    {
      ...common,
      displayName: "kube",
      testRegex: kube,
      testPathIgnorePatterns: ["/node_modules/", ...leftOut],
    },
    {
      ...common,
      displayName: "cluster",
      testRegex: cluster,
      testPathIgnorePatterns: ["/node_modules/", timing, ...leftOut],
    },
    { ...common, displayName: "timing", testRegex: timing },
    {
      ...common,
      displayName: "kind",
      testRegex: kind,
      testPathIgnorePatterns: ["/node_modules/", ...leftOut],
    },
  ],
};
