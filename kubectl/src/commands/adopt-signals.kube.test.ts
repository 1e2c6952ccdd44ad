import { describe, expect, test } from "@jest/globals";
import { FakeWorkload, type Running } from "../testing/fake-workload.ts";

// The rule: a signal brings the service back. If a command is killed, the resource, `status` and
// the alerts say that nothing serves, and which command continues.

const user = new FakeWorkload();
const SIGNALS = ["SIGINT", "SIGTERM", "SIGHUP"] as const;

async function prepare(): Promise<void> {
  await user.apply(user.manifests());
  await user.apply(await user.adopt());
}

/** Starts a command, and returns once it waits for the master to stop. */
async function untilStopping(command: "cutover" | "leave"): Promise<Running> {
  user.isFrozen = true;
  const running = command === "leave" ? await user.startLeave() : user.start(command);
  await user.fixture.untilCondition("Ready", /Nothing serves/);
  return running;
}

/** Returns the metrics by which the alerts decide whether a cluster should serve, and does. */
async function alertInputs(): Promise<{ isExpected: boolean; serving: number | undefined }> {
  const desired = await user.fixture.metric("metamaster_cluster_members_desired");
  const serving = await user.fixture.metric("metamaster_cluster_serving");
  return { isExpected: desired !== 0, serving };
}

async function expectNamedOutage(command: string, phase = "NoPrimary"): Promise<void> {
  const { fixture, plugin, name } = user;
  const advice = `continue with: kubectl metamaster ${command} ${name}`;
  await fixture.untilCondition("Ready", new RegExp(`^False .*Nothing serves.*${advice}`));
  expect((await fixture.cluster()).status?.phase).toBe(phase);
  expect(await alertInputs()).toEqual({ isExpected: true, serving: 0 });

  const { code, out } = await plugin.run("status", name);
  expect([code, out.replaceAll(/\s+/g, " ")]).toEqual([4, expect.stringContaining(advice)]);
}

describe("cutover", () => {
  test("starts the old master again after each signal", async () => {
    await prepare();
    for (const signal of SIGNALS) {
      const cutover = await untilStopping("cutover");
      cutover.signal(signal);
      await user.fixture.until("the StatefulSet is scaled up", async () => {
        return (await user.fixture.statefulSet()).spec?.replicas === 1;
      });
      user.isFrozen = false;

      const { code, err } = await cutover.result;
      expect([signal, code]).toEqual([signal, 130]);
      if (signal !== "SIGHUP") expect(err).toContain("runs as it did before");
      await user.untilPlainMasterServes();
      await user.fixture.untilCondition("Ready", /^$/);
      expect(await alertInputs()).toEqual({ isExpected: false, serving: undefined });
    }
  });

  test("quits at a second Ctrl-C, and can be continued after that and after kill -9", async () => {
    await prepare();
    const impatient = await untilStopping("cutover");
    impatient.signal("SIGINT");
    await impatient.untilPrinted("Starting the old master again");
    impatient.signal("SIGINT");
    expect((await impatient.result).code).toBe(130);

    user.isFrozen = false;
    const again = user.start("cutover");
    await again.untilPrinted("Checking the bucket");
    user.isFrozen = true;
    await user.fixture.untilCondition("Ready", /Nothing serves/);
    again.signal("SIGKILL");
    await expectNamedOutage("cutover");
    user.isFrozen = false;
    await user.cutOver();
  });

  test.each(["SIGINT", "SIGKILL"] as const)(
    "leaves the members to the operator after %s, once the StatefulSet is deleted",
    async (signal) => {
      const { fixture } = user;
      await prepare();
      const cutover = await untilStopping("cutover");
      await fixture.operator.stop();
      user.isFrozen = false;
      await fixture.until("the StatefulSet is gone", () => fixture.isGone("statefulset"));
      cutover.signal(signal);
      await fixture.restartOperator();
      await user.startMember();
      await fixture.untilCondition("Ready", /^True/);

      const { err } = await cutover.result;
      if (signal === "SIGINT") {
        expect(err).toContain("The operator starts the members");
      } else {
        await fixture.patch("mmc", { spec: { replicas: 1 } });
        await fixture.untilCondition("Progressing", /not complete.*metamaster cutover/);
        await user.start("cutover").untilPrinted("The master serves again");
      }
      expect((await fixture.cluster()).metadata.annotations).not.toHaveProperty([
        "metamaster.io/unfinished",
      ]);
    },
  );
});

describe("leave", () => {
  test("starts the members again after each signal", async () => {
    await prepare();
    await user.cutOver();
    for (const signal of SIGNALS) {
      const leave = await untilStopping("leave");
      leave.signal(signal);
      expect([signal, (await leave.result).code]).toEqual([signal, 130]);
      expect((await user.fixture.cluster()).spec.replicas).toBe(3);
      await user.fixture.pods.serve(undefined);
      await user.fixture.untilCondition("Ready", /^True/);
    }
  });

  test("is forgotten if someone starts the members again after kill -9", async () => {
    const { fixture } = user;
    await prepare();
    await user.cutOver();
    (await untilStopping("leave")).signal("SIGKILL");
    await fixture.patch("mmc", { spec: { replicas: 3 } });
    await fixture.until("the mark is gone", async () => {
      const { annotations = {} } = (await fixture.cluster()).metadata;
      return annotations["metamaster.io/unfinished"] === undefined;
    });
    expect((await user.start("manifests").result).code).toBe(0);
  });

  test("can be killed at each step, and finishes in spite of a late signal", async () => {
    const { fixture, objects, name } = user;
    await prepare();
    await user.cutOver();
    (await untilStopping("leave")).signal("SIGKILL");
    await expectNamedOutage("leave --yes");

    user.isFrozen = false;
    await user.endCluster(user.start("leave", "--yes"));
    await expectNamedOutage("leave --yes");

    // A finalizer holds the command between the deletion of the resource and the plain master.
    const holdSet = (finalizers: string[]): Promise<void> =>
      objects.patch("StatefulSet", name, { metadata: { finalizers } });
    user.isFrozen = true;
    await holdSet(["example.com/test"]);
    const deleting = user.start("leave", "--yes");
    await fixture.untilCondition("Progressing", /Deleting/);
    deleting.signal("SIGKILL");
    await holdSet([]);
    await fixture.until("the operator has released the resource", async () => {
      return (await fixture.cluster()).metadata.finalizers?.length === 1;
    });
    await expectNamedOutage("leave --yes", "Deleting");

    // The deletion of the namespace takes the record first.
    const { server } = fixture;
    const record = await server.kubectl(["get", `configmap/${name}-adoption`, "-o=json"]);
    await server.kubectl(["delete", `configmap/${name}-adoption`]);
    expect((await user.start("leave", "--yes").result).err).toContain("remove its finalizer");
    await server.kubectl(["create", "-f", "-"], record);

    const last = user.start("leave", "--yes");
    await fixture.until("the resource is gone", () => fixture.isGone("mmc"));
    last.signal("SIGINT");
    await last.untilPrinted("can't be undone");
    user.isFrozen = false;
    expect((await last.result).code).toBe(0);
    await user.untilPlainMasterServes();
  });
});
