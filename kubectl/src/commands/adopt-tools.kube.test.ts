import { afterAll, beforeAll, describe, expect, test } from "@jest/globals";
import { parseAllDocuments } from "yaml";
import { Helm, type Manifest } from "../../../e2e/chart/helm.ts";
import { FakeWorkload, type Running } from "../testing/fake-workload.ts";

// The rule: before, during and after an adoption, a tool that applies manifests works, or fails
// before it does harm. The cluster is never ready without its clients' Service.

const user = new FakeWorkload();

const kubectl = (...args: string[]): Promise<string> => user.fixture.server.kubectl(args);
const PRUNED_KINDS = ["Service", "Secret", "ConfigMap", "ServiceAccount"]
  .map((kind) => `core/v1/${kind}`)
  .concat("apps/v1/StatefulSet", "networking.k8s.io/v1/NetworkPolicy");

/** Applies a file, and deletes the user's objects that are not in it. */
async function applyAndPrune(text: string): Promise<void> {
  const kinds = PRUNED_KINDS.map((kind) => `--prune-allowlist=${kind}`);
  await user.apply(text, "--prune", "--all", ...kinds);
}

/** Returns what must not change: the identity and the content of each needed object. */
async function fingerprint(): Promise<string> {
  const fields = ".metadata.uid}{.data}{.spec.selector}{.spec.ports";
  const format = `-o=jsonpath={range .items[*]}{${fields}}{"\\n"}{end}`;
  return await kubectl("get", ...user.needed, `statefulset/${user.name}`, format);
}

async function leave(): Promise<void> {
  await user.endCluster(await user.startLeave());
  expect(await user.start("leave", "--yes").result).toMatchObject({ code: 0 });
  await user.untilPlainMasterServes();
}

beforeAll(async () => {
  const helm = await Helm.open();
  const all = await helm.manifests();
  await helm.close();
  const items = all.filter(({ metadata }) => metadata.name.includes("-services."));
  await user.fixture.create({ apiVersion: "v1", kind: "List", items });
}, 30 * 60_000);

test("after the cutover, no file that a tool applies or prunes with harms the cluster", async () => {
  const { name, fixture, plugin } = user;
  await user.apply(user.manifests());
  const resource = await user.adopt();
  await user.apply(resource);
  await fixture.untilCondition("Progressing", /checks have passed/);
  expect((await plugin.run("manifests", name)).err).toContain("`cutover` has not finished");
  await kubectl("delete", `service/${name}`);
  expect((await plugin.run("cutover", name)).err).toContain("Services no longer match");
  await user.apply(user.manifests());
  await user.cutOver();
  const before = await fingerprint();

  await applyAndPrune(resource);
  expect(await fingerprint()).toBe(before);
  const marks = await kubectl("get", ...user.needed, `pvc/data-${name}-0`, "-o=yaml");
  for (const mark of ["sync-options: Prune=false,Delete=false", "fluxcd.io/prune: disabled"]) {
    expect(marks.split(mark)).toHaveLength(user.needed.length + 2);
  }

  const { out: forGit, err } = await plugin.run("manifests", name);
  const printed = parseAllDocuments(forGit).map((each): Manifest => each.toJS());
  expect(
    printed.map(({ kind, metadata }) => `${kind.toLowerCase()}/${metadata.name}`).toSorted(),
  ).toEqual(
    [
      ...user.needed.filter((each) => !each.startsWith("secret/")),
      `networkpolicy/${name}-members`,
      `metamastercluster/${name}`,
    ].toSorted(),
  );
  expect(err).toContain(`Secret/${name}`);
  expect(forGit).not.toMatch(new RegExp(`first-password|${btoa("first-password")}`));
  await applyAndPrune(forGit);
  await user.apply(forGit, "--server-side");
  expect(await fingerprint()).toBe(before);

  for (const flags of [[], ["--server-side", "--force-conflicts"]]) {
    await expect(user.apply(user.manifests(), ...flags)).rejects.toThrow("update your manifest");
    expect(await fingerprint()).toBe(before);
  }

  await kubectl("delete", `service/${name}`);
  await fixture.untilCondition("Ready", /^False ServiceMisrouted .*Service meta\d+ is missing/);
  expect((await plugin.run("manifests", name)).err).toContain("the file would be incomplete");
  await user.apply(forGit);
  await fixture.untilCondition("Ready", /^True/);
  await fixture.patch("service", { spec: { selector: { app: "other" } } });
  await fixture.untilCondition("Ready", /^False ServiceMisrouted .*doesn't select the primary/);

  await leave();
  await user.apply(user.manifests());
  expect(await kubectl("get", ...user.needed, "-o=yaml")).not.toMatch(/Prune=false|aliased/);

  // A tool that still has the cluster's file takes the Service away from the plain master.
  await user.apply(forGit);
  await fixture.untilCondition("Ready", /Nothing serves.*Give that Service its old selector/);
});

/** Stops the operator while `cutover` waits for the old pod, and lets it delete the StatefulSet. */
async function untilDeleted(): Promise<Running> {
  const cutover = await untilStopping();
  await user.fixture.operator.stop();
  user.isFrozen = false;
  await user.fixture.until("the StatefulSet is gone", () => user.fixture.isGone("statefulset"));
  return cutover;
}

async function untilStopping(): Promise<Running> {
  await user.apply(user.manifests());
  await user.apply(await user.adopt());
  user.isFrozen = true;
  const cutover = user.start("cutover");
  await user.fixture.untilCondition("Ready", /Nothing serves/);
  return cutover;
}

const heal = (): Promise<string> => user.apply(user.manifests()).catch(String);

describe("a tool that applies the old manifests during the cutover", () => {
  test("makes it go back at once if it scales the StatefulSet up", async () => {
    const cutover = await untilStopping();
    await heal();
    user.isFrozen = false;
    expect((await cutover.result).err).toMatch(/Something has changed.*as it did before/s);
    await user.untilPlainMasterServes();
  });

  test("makes it go back if it creates the StatefulSet before the operator does", async () => {
    const cutover = await untilDeleted();
    await heal();
    expect((await cutover.result).err).toMatch(/Something has created.*as it did before/s);
    await user.untilPlainMasterServes();

    await user.fixture.restartOperator();
    await user.cutOver();
  });

  test.each([
    ["cutover", () => user.cutOver()],
    ["leave", () => user.start("leave", "--yes").result.then(() => user.untilPlainMasterServes())],
  ])("is named in the status if the command was killed, and %s mends it", async (_name, mend) => {
    (await untilDeleted()).signal("SIGKILL");
    await heal();
    await user.fixture.restartOperator();
    await user.fixture.untilCondition(
      "Ready",
      /Nothing serves.*pause that tool.*metamaster cutover/,
    );
    expect((await user.plugin.run("status", user.name)).code).toBe(4);
    await mend();
  });
});

const revision = (): Promise<string> =>
  kubectl("get", `configmap/${user.name}-other`, "-o=jsonpath={.data.revision}");

describe.each([3, 4] as const)("Helm %i", (version) => {
  let program: Helm;
  beforeAll(async () => void (program = await Helm.open(version)), 30 * 60_000);
  afterAll(() => program?.close());

  const helm = (...args: string[]): Promise<string> =>
    program.run(args, user.fixture.server.kubeconfig);
  const NEW_VALUES = ["--set=image=kvrocks:2,password=second"];

  /** Installs a release with two revisions, whose master can be turned off. Returns its chart. */
  async function install(): Promise<string> {
    const { name } = user;
    const master = user.manifests(
      "{{ .Values.image | default `kvrocks:1` }}",
      "{{ .Values.password | default `first` }}",
    );
    const other = `apiVersion: v1\nkind: ConfigMap\nmetadata: { name: ${name}-other }\ndata: { revision: "{{ .Release.Revision }}" }`;
    const template = `${other}\n---\n{{ if not .Values.external }}${master}{{ end }}`;
    const chart = await user.chart(name, template);
    await helm("install", name, chart);
    await helm("upgrade", name, chart);
    return chart;
  }

  test("installs a waiting resource, and after the cutover can't touch what it needs", async () => {
    const { name, fixture } = user;
    const chart = await install();
    const resource = await user.chart(`${name}-cluster`, await user.adopt());
    await helm("install", `${name}-cluster`, resource, "--wait", "--timeout=1m");
    await fixture.untilCondition("Progressing", /checks have passed/);
    await helm("upgrade", `${name}-cluster`, resource, "--wait", "--timeout=1m");
    await user.cutOver();
    const before = await fingerprint();

    await expect(helm("upgrade", name, chart, ...NEW_VALUES)).rejects.toThrow("cannot be imported");
    expect(await revision()).toBe("2");
    await helm("upgrade", name, chart, "--set=external=true");
    expect(await revision()).toBe("3");
    await helm("rollback", name, "1");
    expect(await revision()).toBe("1");
    await helm("uninstall", name);
    await expect(revision()).rejects.toThrow("not found");

    expect(await fingerprint()).toBe(before);
    await fixture.untilCondition("Ready", /^True/);
  });

  test("upgrades the master again after leave", async () => {
    const { name, fixture } = user;
    const chart = await install();
    await user.apply(await user.adopt());
    await user.cutOver();
    await leave();

    await helm("upgrade", name, chart, ...NEW_VALUES);
    expect(await fixture.offeredImage()).toBe("kvrocks:2");
    expect((await fixture.get("secret"))["data"]).toEqual({ PASSWORD: btoa("second") });
    const before = await fingerprint();
    await helm("rollback", name, "1");
    expect(await fingerprint()).toBe(before);
  });
});
