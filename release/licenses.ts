import { readdirSync, readFileSync } from "node:fs";
import { copyFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { root } from "../e2e/chart/helm.ts";
import { manifestOf } from "./files.ts";

export interface Notice {
  readonly title: string;
  readonly text: string;
}

/** The notices of the npm packages to which these files belong. The paths start at `base`. */
export function noticesOf(base: string, paths: readonly string[]): Notice[] {
  const folders = paths.flatMap(
    (path) => /^(?:.*\/)?node_modules\/(?:@[^/]+\/)?[^@/][^/]*(?=\/)/.exec(path) ?? [],
  );
  return [...new Set(folders)].toSorted().map((folder) => noticeOf(join(base, folder)));
}

function noticeOf(folder: string): Notice {
  const { name, version, license } = manifestOf(folder);
  const texts = readdirSync(folder)
    .filter((file) => /^(licen[cs]e|notice)/i.test(file))
    .toSorted()
    .map((file) => readFileSync(join(folder, file), "utf8"));
  if (texts.length === 0 && license === undefined) {
    throw new Error(`${name} ${version} names no license, so it can't be shipped. Replace it.`);
  }
  const text = texts.join("\n") || `The package has no license file. Its license is ${license}.`;
  return { title: `${name} ${version}`, text };
}

/** Three of the C programs are linked statically. */
export function glibcNotice(): Notice {
  const use =
    "The programs hold, hold-replies and cut-network contain parts of it. Their sources are in src/.";
  const license = readFileSync("/usr/share/common-licenses/LGPL-2.1", "utf8");
  return { title: "The GNU C Library", text: `${use}\n\n${license}` };
}

/** Writes our license and those of others into `folder`. */
export async function writeLicenses(folder: string, notices: readonly Notice[]): Promise<void> {
  await copyFile(join(root, "LICENSE"), join(folder, "LICENSE"));
  const sections = notices.map(({ title, text }) => `===== ${title} =====\n\n${text.trim()}\n`);
  await writeFile(join(folder, "THIRD-PARTY-LICENSES"), [...new Set(sections)].join("\n"));
}

/** Returns the notices of the packages that are bundled into the kubectl plugin. */
export function pluginNotices(): Notice[] {
  const parts = readFileSync(join(root, "dist/bin/parts.json"), "utf8");
  const { inputs } = JSON.parse(parts) as { inputs: object };
  return noticesOf(root, Object.keys(inputs));
}
