import { expect } from "@jest/globals";
import { eventually } from "../../tools/wait.ts";
import { setUpAdoptions, tutorial, type Adoption } from "../adopt/adoption.ts";
import * as curvine from "../adopt/raft-group.ts";
import * as shapes from "../adopt/shapes.ts";

// The rule: after the cutover, no command of Helm disturbs the members or their clients, whether
// the StatefulSet came from a release of its own or from a subchart.

const { scenario, inNamespace } = setUpAdoptions();

const chart = (name: string, more = ""): string =>
  `apiVersion: v2\nname: ${name}\nversion: 1.0.0\n${more}`;
const SUBCHART = "dependencies: [{ name: kvrocks, version: 1.0.0, condition: kvrocks.enabled }]";
/** An object of the release that has nothing to do with the master. */
const OTHER =
  "{ apiVersion: v1, kind: ConfigMap, metadata: { name: other }, data: { revision: '{{ .Release.Revision }}' } }";

/** Installs the release `storage` with two revisions, and adopts its master. */
async function installAndAdopt(user: Adoption, folder: string): Promise<void> {
  await user.write(`${folder}/templates/all.yaml`, shapes.manifestWith(shapes.needsSecret));
  await user.write("storage/templates/other.yaml", OTHER);
  await user.shell("helm install storage ./storage --wait; helm upgrade storage ./storage");
  await user.startClient("kvrocks");

  expect(await user.adopt()).toContain(
    "StatefulSet/kvrocks, Service/kvrocks, Secret/kvrocks-settings.",
  );
  await user.shell(tutorial.apply);
  await user.served("cutover", () => user.shell(tutorial.cutover));
}

async function expectRefusedUpgrade(user: Adoption, releaseAndChart: string): Promise<void> {
  await expect(user.shell(`helm upgrade ${releaseAndChart}`)).rejects.toThrow("cannot be imported");
}

scenario("a release of its own is uninstalled, and its objects move to Git", () =>
  inNamespace("own-release", async (user) => {
    await user.write("storage/Chart.yaml", chart("storage"));
    await installAndAdopt(user, "storage");

    await user.undisturbed(async () => {
      await user.shell(tutorial.uninstall);
      await user.shell(`${tutorial.manifests}\nkubectl apply -f kvrocks.yaml`);
    });

    // The operator may not read Secrets, so the members must notice this. A change of the pods
    // makes the kubelet update their volumes at once.
    const degraded = (): Promise<string> =>
      user.field("mmc/kvrocks", '.status.conditions[?(@.type=="Degraded")].message');
    await user.shell("kubectl get secret kvrocks-settings -o yaml >secret.yaml");
    await user.shell(
      `kubectl delete secret kvrocks-settings; kubectl annotate pods --all deleted=true`,
    );
    await eventually("the status names the Secret", async () =>
      (await degraded()).includes("Secret kvrocks-settings"),
    );
    await user.shell(`kubectl create -f secret.yaml; kubectl annotate pods --all deleted-`);
    await user.shell(
      "kubectl wait mmc/kvrocks --for=jsonpath='{.status.phase}'=Healthy --timeout=2m",
    );
    await user.loseNode();
  }),
);

scenario("a subchart is turned off and rolled back, and takes its objects back", () =>
  inNamespace("subchart", async (user) => {
    await user.write("storage/Chart.yaml", chart("storage", SUBCHART));
    await user.write("storage/charts/kvrocks/Chart.yaml", chart("kvrocks"));
    await installAndAdopt(user, "storage/charts/kvrocks");
    const revision = (): Promise<string> => user.field("configmap/other", ".data.revision");

    await user.undisturbed(async () => {
      await expectRefusedUpgrade(user, "storage ./storage");
      await user.shell(tutorial.withoutSubchart);
      expect(await revision()).toBe("3");
      await user.shell("helm rollback storage 1");
      expect(await revision()).toBe("1");
    });

    await user.served("leave", () => user.shell(tutorial.leave));
    await user.served("upgrade", () => user.shell("helm upgrade storage ./storage --wait"));
    await user.undisturbed(() => user.shell("helm rollback storage 1 --wait"));
    await user.shell("helm upgrade storage ./storage; helm uninstall storage --wait");
    expect((await user.shell("kubectl get statefulsets,services -o name")).stdout).toBe("");
  }),
);

scenario("the guide for a Raft group leads from its chart to five members, and to two", () =>
  inNamespace(
    "curvine",
    async (user) => {
      const { guide } = curvine;
      await curvine.install(user);
      await user.startClient(`${curvine.LEADER}.curvine-master`);

      await user.undisturbed(async () => {
        await user.shell(guide.timeouts);
        expect((await user.shell(guide.findLeader)).stdout.trim()).toBe(guide.leader);
        expect(await user.adopt("", guide.adopt)).not.toContain("HoldStart");
        await user.shell(guide.apply);
        await expect(user.shell(guide.cutover)).rejects.toThrow("the settings of the whole group");

        await curvine.editAsShown(user);
        await user.shell(guide.apply);
      });
      await user.served("cutover", () => user.shell(guide.cutover));
      expect(await curvine.readFromPrimary(user, curvine.PEERS_AT_STOP)).toBe("2\n");
      const settings = await curvine.readFromPrimary(user, curvine.SETTINGS);
      expect(settings.match(/journal_addrs.*\nid = \d/g)).toEqual(["journal_addrs]]\nid = 2"]);

      await user.undisturbed(() => expectRefusedUpgrade(user, "curvine curvine/curvine"));
      for (const [replicas, command] of [
        [5, guide.scaleUp],
        [2, guide.scaleDown],
      ] as const) {
        await user.served(`${replicas} members`, async () => {
          await user.shell(command);
          await curvine.waitForMembers(user, replicas);
        });
      }
      await user.served("leave", () => user.shell(guide.leave));
    },
    curvine.standIn,
  ),
);
