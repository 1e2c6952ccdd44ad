import { expect } from "@jest/globals";
import { eventually } from "../../tools/wait.ts";
import { setUpAdoptions, tutorial, type Adoption } from "../adopt/adoption.ts";
import { poolPauseOf, startPool } from "../adopt/pooled-client.ts";
import * as shapes from "../adopt/shapes.ts";
import { recordMeasurement } from "../measurements.ts";

// The rule: a change of the primary waits for no delay or period of the master's probes, it ends
// the old connections first, and it counts as over only when the Service leads to the new primary.

const { scenario, inNamespace } = setUpAdoptions();

/** Longer than any step of a scenario may take. */
const tardy = { initialDelaySeconds: 3600, periodSeconds: 3600 };
const ping = { exec: { command: ["redis-cli", "-p", "6666", "ping"] } };

/** Adopts the tutorial's Kvrocks, with this gate and these changes of its container. */
async function adopt(user: Adoption, flags: string, gate: string, fields: object): Promise<void> {
  await user.write("examples/kvrocks-statefulset.yaml", shapes.manifestWith());
  await user.shell(tutorial.start);
  await user.startClient("kvrocks");
  await user.adopt(flags);
  await user.shell(tutorial.apply);

  const patch = Object.entries(fields)
    .map(([name, value]) => ({ path: `/spec/template/spec/containers/0/${name}`, value }))
    .concat({ path: "/spec/gate", value: gate })
    .map((change) => ({ op: "add", ...change }));
  await user.write("patch.json", JSON.stringify(patch));
  await user.shell(`kubectl patch mmc/kvrocks --type=json --patch-file patch.json
    ${tutorial.cutover}`);
  await startPool(user, "kvrocks");
}

async function switchOver(user: Adoption): Promise<void> {
  await user.shell("kubectl wait mmc/kvrocks --for=condition=Replicating --timeout=2m");
  const pause = await poolPauseOf(user, async () => {
    await user.shell("kubectl metamaster switchover kvrocks");
    const endpoints = "-l kubernetes.io/service-name=kvrocks-primary";
    const ready = "{.items[*].endpoints[?(@.conditions.ready==true)].targetRef.name}";
    const endpointsOf = async (): Promise<string> =>
      (await user.shell(`kubectl get endpointslices ${endpoints} -o=jsonpath='${ready}'`)).stdout;
    const primary = await user.field("mmc/kvrocks", ".status.primary");
    expect((await endpointsOf()).split(" ")).toContain(primary);
    await eventually(
      "the old pod has left the Service",
      async () => (await endpointsOf()) === primary,
    );
  });
  const phases = JSON.parse(await user.field("mmc/kvrocks", ".status.lastFailover.milliseconds"));
  await recordMeasurement(`${user.namespace}: pooled client`, { ...pause, phases });
  expect(Math.max(pause.busyClosed, pause.idleClosed)).toBeLessThan(pause.wroteAgain);
  expect(phases).toMatchObject({ stop: expect.any(Number), service: expect.any(Number) });
}

for (const [gate, durability] of [
  ["HoldStart", "OnReply"],
  ["HoldStart", "Async"],
  ["HoldProcess", "OnReply"],
] as const) {
  scenario(`with ${gate} and ${durability}, no probe's delay or period adds to the downtime`, () =>
    inNamespace(`${gate}-${durability}`.toLowerCase(), async (user) => {
      const probes = { startupProbe: { ...ping, ...tardy }, readinessProbe: { ...ping, ...tardy } };
      await adopt(user, `--durability ${durability}`, gate, probes);
      await switchOver(user);
      await switchOver(user);
      // The former primary may replace its pod, and `status` rightly fails until the new one starts.
      const { stdout } = await eventually("the status reports no problem", () =>
        user.shell("kubectl metamaster status kvrocks; kubectl get events"),
      );
      expect(stdout).toMatch(/Last failover.* to kvrocks-\d in \d/);
      expect(stdout).toMatch(/PrimaryServing.*The change of the primary took \d/);
      if (durability === "OnReply") await user.loseNode();
    }),
  );
}
