import { execFile } from "node:child_process";
import { existsSync } from "node:fs";
import { mkdir, mkdtemp, rename, rm } from "node:fs/promises";
import { join } from "node:path";
import { promisify } from "node:util";
import { GO_ENV, GO_FLAGS } from "../tools/go.ts";
import { micromambaInstall } from "../tools/micromamba.ts";
import { withProgress } from "../tools/progress.ts";
import {
  AZURITE_VERSION,
  azuriteFolder,
  binaryPath,
  cacheFolder,
  catalog,
  goServerNames,
  type GoServerName,
} from "./catalog.ts";

const run = promisify(execFile);

/**
 * Builds each server that is missing or has another version. Returns a message for each server that
 * is not available.
 */
export async function buildServers(): Promise<string[]> {
  const go = await run("go", ["version"]).then(
    () => true,
    () => false,
  );
  const problems: string[] = [];
  for (const name of goServerNames) {
    const present = existsSync(binaryPath(name));
    if (!go) {
      // A binary that was installed by other means is used as it is.
      if (!present) problems.push(`${name}: building it needs Go; its tests are skipped`);
      continue;
    }
    if (present && (await isCurrent(name))) continue;
    try {
      await withProgress(`the object store ${name}`, buildServer(name));
    } catch (error) {
      problems.push(`${name}: ${firstLines(error)}`);
    }
  }
  if (!existsSync(binaryPath("azurite"))) {
    await withProgress("the object store azurite", installAzurite()).catch((error: unknown) =>
      problems.push(`azurite: ${firstLines(error)}`),
    );
  }
  return problems;
}

async function installAzurite(): Promise<void> {
  await mkdir(cacheFolder(), { recursive: true });
  const folder = await mkdtemp(join(cacheFolder(), ".build-azurite-"));
  try {
    const options = ["--prefix", folder, "--ignore-scripts", "--no-audit", "--no-fund"];
    await run("nice", ["npm", "install", ...options, `azurite@${AZURITE_VERSION}`]);
    await rename(folder, azuriteFolder());
  } finally {
    await rm(folder, { recursive: true, force: true });
  }
}

/** Compares the version that Go writes into every binary. An installed one has no version there. */
async function isCurrent(name: GoServerName): Promise<boolean> {
  const { stdout } = await run("go", ["version", "-m", binaryPath(name)]).catch(() => ({
    stdout: "",
  }));
  const { package: goPackage, version } = catalog[name];
  return stdout.split("\n").some((line) => {
    const [kind, module, found] = line.trim().split("\t");
    return (
      kind === "mod" &&
      module !== undefined &&
      goPackage.startsWith(module) &&
      (found === version || found === "(devel)")
    );
  });
}

/** Builds a server in a temporary folder and renames it, so that a killed build leaves no part. */
export async function buildServer(name: GoServerName): Promise<void> {
  const { package: goPackage, version, installed, tags = "" } = catalog[name];
  await mkdir(cacheFolder(), { recursive: true });
  const folder = await mkdtemp(join(cacheFolder(), `.build-${name}-`));
  try {
    if (installed !== undefined && (await micromambaInstall(folder, [installed]))) {
      await rename(join(folder, "bin", name), binaryPath(name));
      return;
    }
    const options = [...GO_FLAGS, "-ldflags=-s -w", `-tags=${tags}`];
    // With a low priority, because CI runs other tests at the same time.
    await run("nice", ["go", "install", ...options, `${goPackage}@${version}`], {
      env: { ...process.env, ...GO_ENV, GOBIN: folder },
      maxBuffer: 1 << 24,
    });
    await rename(join(folder, name), binaryPath(name));
  } finally {
    await rm(folder, { recursive: true, force: true });
  }
}

function firstLines(error: unknown): string {
  const text = error instanceof Error ? error.message : String(error);
  return text.split("\n").slice(0, 4).join(" | ");
}
