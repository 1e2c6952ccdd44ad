/** The chart, `install.yaml` and the kubectl plugin. */
import { cp, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { chart, Helm, root } from "../e2e/chart/helm.ts";
import { installYaml } from "../e2e/chart/install-yaml.ts";
import { buildProgram } from "../kubectl/src/program.ts";
import { pluginCompletion } from "./completions.ts";
import { sha256Of, VERSION, writeArchive } from "./files.ts";
import { pluginNotices, writeLicenses } from "./licenses.ts";

/** `image` is `REPOSITORY` or `REPOSITORY@DIGEST`. If it is empty, the chart keeps its default. */
export async function releaseChart(out: string, work: string, image: string): Promise<void> {
  const copy = join(work, "chart");
  await cp(chart, copy, { recursive: true });
  await cp(join(root, "LICENSE"), join(copy, "LICENSE"));
  if (image !== "") await setImage(join(copy, "values.yaml"), image);
  const helm = await Helm.open();
  try {
    await helm.run(["lint", "--strict", copy]);
    await helm.run(["package", copy, "--destination", work]);
    const packaged = join(out, `metamaster-chart-${VERSION}.tgz`);
    await cp(join(work, `metamaster-${VERSION}.tgz`), packaged);
    await writeFile(join(out, "install.yaml"), await installYaml(helm, packaged));
  } finally {
    await helm.close();
  }
}

async function setImage(path: string, image: string): Promise<void> {
  const [, repository, digest = ""] = /^((?:[^@]+\/)?[^@:/]+)(?:@(.+))?$/.exec(image) ?? [];
  if (repository === undefined) {
    throw new Error(`IMAGE is ${image}. Use REPOSITORY or REPOSITORY@DIGEST, without a tag.`);
  }
  const values = (await readFile(path, "utf8"))
    .replace(/^ {2}repository: .*$/m, `  repository: "${repository}"`)
    .replace(/^ {2}digest: .*$/m, `  digest: "${digest}"`);
  await writeFile(path, values);
}

/** krew needs the URL of the archive, so its manifest is only written with a `homepage`. */
export async function releasePlugin(out: string, work: string, homepage: string): Promise<void> {
  const folder = join(work, "plugin");
  await cp(join(root, "dist/bin/kubectl-metamaster"), join(folder, "kubectl-metamaster"));
  await writeLicenses(folder, pluginNotices());
  const name = `kubectl-metamaster-${VERSION}.tar.gz`;
  const completion = pluginCompletion(buildProgram(() => Promise.resolve(), VERSION));
  await writeFile(join(folder, "kubectl_complete-metamaster"), completion, { mode: 0o755 });
  const files = [
    "kubectl-metamaster",
    "kubectl_complete-metamaster",
    "LICENSE",
    "THIRD-PARTY-LICENSES",
  ];
  await writeArchive(join(out, name), folder, files);
  if (homepage === "") return;
  const values: Readonly<Record<string, string>> = {
    VERSION,
    HOMEPAGE: homepage,
    URL: `${homepage}/releases/download/v${VERSION}/${name}`,
    SHA256: sha256Of(join(out, name)),
  };
  const manifest = (await readFile(join(root, "kubectl/krew.yaml"), "utf8"))
    .replaceAll(/^#.*\n/gm, "")
    .replaceAll(/VERSION|HOMEPAGE|URL|SHA256/g, (word) => values[word] ?? word);
  await writeFile(join(out, "krew.yaml"), manifest);
}
