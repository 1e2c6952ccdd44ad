/** `make release` runs this program. It writes every file of a release except the image. */
import { readdirSync, readFileSync } from "node:fs";
import { mkdir, mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { parseArgs } from "node:util";
import { chart, root } from "../e2e/chart/helm.ts";
import { messageOf } from "../sidecar/src/base/errors.ts";
import { manifestOf, sha256Of, VERSION } from "./files.ts";
import { releaseChart, releasePlugin } from "./kubernetes.ts";
import { releasePrograms, requireCompilers } from "./programs.ts";

const { values } = parseArgs({
  options: {
    out: { type: "string", default: "dist/releases" },
    image: { type: "string", default: "" },
    homepage: { type: "string", default: "" },
  },
});

function checkVersions(): void {
  const text = readFileSync(join(chart, "Chart.yaml"), "utf8");
  const versions = [
    ...["operator", "kubectl", "crds", "api"].map((name) => [
      name,
      manifestOf(join(root, name)).version,
    ]),
    ["The chart", /^version: (.*)$/m.exec(text)?.[1]],
    ["The chart's appVersion", /^appVersion: (.*)$/m.exec(text)?.[1]],
  ];
  for (const [name, found] of versions) {
    if (found !== VERSION) {
      throw new Error(`${name} has the version ${found}, the sidecar ${VERSION}. Make them equal.`);
    }
  }
}

async function release(): Promise<void> {
  checkVersions();
  await requireCompilers();
  const out = resolve(values.out, VERSION);
  await rm(out, { recursive: true, force: true });
  await mkdir(out, { recursive: true });
  const work = await mkdtemp(join(tmpdir(), "metamaster-release-"));
  try {
    await releaseChart(out, work, values.image);
    await releasePlugin(out, work, values.homepage);
    await releasePrograms(out, work, values.homepage);
  } finally {
    await rm(work, { recursive: true, force: true, maxRetries: 5 });
  }
  const names = readdirSync(out).toSorted();
  const sums = names.map((name) => `${sha256Of(join(out, name))}  ${name}\n`);
  await writeFile(join(out, "SHA256SUMS"), sums.join(""));
  console.log([`${out}:`, ...names, "SHA256SUMS"].join("\n  "));
}

await release().catch((error: unknown) => {
  console.error(messageOf(error));
  process.exitCode = 1;
});
