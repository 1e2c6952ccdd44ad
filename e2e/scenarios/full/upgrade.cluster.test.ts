import { join, relative } from "node:path";
import { expect } from "@jest/globals";
import { fencesOf, project, textOf } from "../../docs/documents.ts";
import { buildOldVersion } from "../../tools/old-version.ts";
import { imageOption, setUpAdoptions, tutorial, type Adoption } from "../adopt/adoption.ts";
import { IMAGE, loadImageOf } from "../images.ts";

// Adopts Kvrocks with the tutorial of 0.3.0, and upgrades it with the commands of the manual.

const OLD_IMAGE = "kube.local/metamaster:old";
const OLD_GUIDE = "docs/guides/from-a-statefulset.md";
const MANUAL = "docs/operations/changes.md";
const MANIFEST = "examples/kvrocks-statefulset.yaml";

let oldClone: string;
const { scenario, inNamespace } = setUpAdoptions(async ({ cluster }) => {
  oldClone = await buildOldVersion();
  await loadImageOf(cluster, oldClone, OLD_IMAGE);
  return { chart: join(oldClone, "charts/metamaster"), image: OLD_IMAGE };
});

function commandOf(page: string, words: string): string {
  const found = fencesOf(page).find(({ text }) => text.includes(words));
  if (found === undefined) throw new Error(`${page} has no block with "${words}"`);
  return found.text;
}

/** Returns a command of the old tutorial, which runs the old plugin. */
function oldCommand(words: string): string {
  const guide = relative(project, join(oldClone, OLD_GUIDE));
  return `PATH=${oldClone}/dist/bin:$PATH\n${commandOf(guide, words)}`;
}

async function upgradeChart(user: Adoption): Promise<void> {
  const upgrade = commandOf(MANUAL, "helm upgrade").replace("chart-VERSION", "*");
  await user.shell(`helm package ${project}/charts/metamaster
    ${upgrade} ${imageOption(IMAGE)}
    kubectl rollout status deployment -n metamaster-system --timeout=3m`);
}

async function upgradeSidecars(user: Adoption): Promise<void> {
  await user.shell(commandOf(MANUAL, "restarted-at").replace("mmc meta", "mmc kvrocks"));
  await user.shell("kubectl metamaster rollout status kvrocks");
}

/** Returns the distinct images of MetaMaster in the members' pods. */
async function sidecarImages(user: Adoption): Promise<string[]> {
  const pods = "pod kvrocks-0 kvrocks-1 kvrocks-2";
  const { stdout } = await user.shell(`kubectl get ${pods} -o jsonpath='{.items[*].spec..image}'`);
  return [...new Set(stdout.match(/\S+\/metamaster:\S+/g))];
}

scenario("a master that 0.3.0 has adopted loses no row in an upgrade, and can leave", () =>
  inNamespace("upgrade", async (user) => {
    await user.write(MANIFEST, textOf(MANIFEST));
    await user.shell(tutorial.start);
    await user.startClient(user.name);
    await user.adopt("", oldCommand("adopt statefulset/kvrocks"));
    await user.shell(oldCommand("apply -f kvrocks-cluster.yaml"));
    await user.served("cutover", () => user.shell(oldCommand("cutover kvrocks")));
    expect(await user.field("mmc/kvrocks", ".spec.durability")).toBe("OnReply");

    await user.undisturbed(() => upgradeChart(user));
    await user.shell("kubectl metamaster status kvrocks");
    expect(await sidecarImages(user)).toEqual([OLD_IMAGE]);

    await user.served("rollout", () => upgradeSidecars(user));
    expect(await sidecarImages(user)).toEqual([IMAGE]);
    await user.shell("kubectl wait mmc/kvrocks --for=condition=Ready --timeout=2m");
    await user.shell("kubectl wait mmc/kvrocks --for=condition=AcknowledgedWritesDurable");

    await user.served("leave", () => user.shell(tutorial.leave));
    await user.shell(`kubectl apply -f ${MANIFEST} --dry-run=server`);
  }),
);
