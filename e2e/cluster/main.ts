import { ALL_PROGRAMS, buildPrograms, type Program } from "./programs.ts";
import { LocalCluster } from "./local/local.ts";

const PROGRAMS: Readonly<Record<string, readonly Program[]>> = {
  kube: ["kube", "helm", "helm4"],
  local: [],
  cluster: ["kube", "helm", "helm4", "kube-state-metrics"],
};

/**
 * `main.js kube` and `main.js cluster` install what these tests need, `main.js local` only the
 * local cluster, and `main.js` all programs.
 */
try {
  // This step reports missing requirements at once, so it comes before the long build.
  if (["local", "cluster"].includes(process.argv[2] ?? "")) await new LocalCluster().build();
  await buildPrograms(PROGRAMS[process.argv[2] ?? ""] ?? ALL_PROGRAMS, (line) => console.log(line));
} catch (error) {
  console.error(error instanceof Error ? error.message : String(error));
  process.exitCode = 1;
}
