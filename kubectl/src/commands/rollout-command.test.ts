import { expect, test } from "@jest/globals";
import { RESTARTED_ANNOTATION } from "../../../api/src/labels.ts";
import {
  changeDigest,
  inputsDigestOf,
  renderedAnnotation,
  sourceOf,
} from "../../../operator/src/objects/rendering.ts";
import { testCluster } from "../../../operator/src/testing/test-cluster.ts";
import { SystemClock } from "../../../sidecar/src/base/system/system-clock.ts";
import type { CommandContext } from "../command-context.ts";
import { rolloutCommand } from "./rollout-command.ts";

const restarted = (at: string) =>
  testCluster({}, { generation: 1, annotations: { [RESTARTED_ANNOTATION]: at } });

function rendering(at: string) {
  const cluster = restarted(at);
  return {
    inputs: inputsDigestOf(cluster),
    source: sourceOf(cluster),
    revision: at,
    template: { metadata: {}, spec: { containers: [] } },
  };
}

interface Facts {
  /** The restart that the StatefulSet records as good. Without it, the StatefulSet can't be read. */
  readonly proven?: string;
  /** The restart whose failure the status reports. */
  readonly failed?: string;
  readonly degraded?: string;
}

test.each<[Facts, string]>([
  [{ proven: "old" }, "Waiting until the operator has seen the restart"],
  [{ proven: "older", failed: "old" }, "Waiting until the operator has seen the restart"],
  [{ proven: "old", failed: "new" }, "exit code 1"],
  [{ proven: "old", degraded: "SpecNotApplied" }, "exit code 1"],
  [{ proven: "new" }, "exit code 0"],
  [{}, "exit code 0"],
])(
  "after a new restart with %j, `rollout status` gives: %s",
  async ({ proven, failed, degraded }, expected) => {
    const cluster = restarted("new");
    const status = {
      observedGeneration: 1,
      conditions: [
        { type: "Progressing", status: "False" },
        { type: "Degraded", reason: degraded },
      ],
      rollout: failed && { state: "Failed", change: changeDigest(cluster, rendering(failed)) },
    };
    const get = async (path: string) => {
      if (!path.includes("/statefulsets/")) return { ...cluster, status };
      if (proven === undefined) throw new Error("forbidden");
      return { metadata: { annotations: renderedAnnotation(rendering(proven)) } };
    };
    const context = {
      api: async () => ({ get }),
      clock: new SystemClock(),
      printNote: () => undefined,
      printResult: () => undefined,
    } as unknown as CommandContext;

    const result = rolloutCommand(context, "status", "meta", { timeout: 0 });
    expect(await result.then((code) => `exit code ${code}`, String)).toContain(expected);
  },
);

test("`rollout undo` restores a changed field, and removes an added one", async () => {
  const proven = rendering("old");
  const cluster = restarted("old");
  const { template } = cluster.spec;
  const containers = template.spec.containers.map((each) => ({ ...each, image: "broken" }));
  const changed = { ...template, spec: { ...template.spec, containers, hostname: "added" } };
  const get = async (path: string) =>
    path.includes("/statefulsets/")
      ? { metadata: { annotations: renderedAnnotation(proven) } }
      : { ...cluster, spec: { ...cluster.spec, template: changed } };
  const patches: unknown[] = [];
  const context = {
    api: async () => ({ get, patch: (_path: string, patch: unknown) => patches.push(patch) }),
    printResult: () => undefined,
  } as unknown as CommandContext;

  await rolloutCommand(context, "undo", "meta", { timeout: 0 });

  expect(patches).toEqual([
    {
      metadata: { annotations: { [RESTARTED_ANNOTATION]: "old" } },
      spec: {
        template: { spec: { containers: template.spec.containers, hostname: null } },
        update: { paused: false },
      },
    },
  ]);
});
