import { execFile } from "node:child_process";
import { createHash } from "node:crypto";
import { existsSync } from "node:fs";
import {
  mkdir,
  mkdtemp,
  readdir,
  readFile,
  rename,
  rm,
  stat,
  symlink,
  utimes,
} from "node:fs/promises";
import { dirname, join } from "node:path";
import { promisify } from "node:util";
import { cacheFolder } from "../servers/catalog.ts";
import { GO_ENV, GO_FLAGS } from "../tools/go.ts";
import { micromambaInstall } from "../tools/micromamba.ts";

const run = promisify(execFile);

/** The first argument of `kube` selects etcd or a program of Kubernetes. `helm` is version 3. */
export type Program = "kube" | "coredns" | "helm" | "helm4" | "pause" | "kube-state-metrics";

const KUBERNETES = "v1.34.4";
/** The newest patch releases that conda-forge has. */
const INSTALLED = ["kubernetes-server=1.34", "kubernetes-client=1.34", "kubernetes-helm=3.19"];
/** Helm 4 needs newer libraries of Kubernetes than `programs/go.mod` has, so it stays apart. */
const HELM_4 = "4.2.0";
const TAGS = ["-tags", "kubernetes"];
const SOURCES = join(sourceFolder(), "programs");
const BUILD_MS_MAX = 45 * 60_000;
const UNUSED_MS_MAX = 14 * 24 * 3_600_000;

/** The kubelet and the clients compare versions, so all builds have the same. */
const STAMPS = ["k8s.io/component-base/version", "k8s.io/client-go/pkg/version"].flatMap(
  (version) =>
    [
      `gitVersion=${KUBERNETES}`,
      "gitMajor=1",
      `gitMinor=${KUBERNETES.split(".")[1]}`,
      "gitTreeState=clean",
      "buildDate=2026-01-01T00:00:00Z",
    ].map((stamp) => `-X ${version}.${stamp}`),
);
const FLAGS = [...GO_FLAGS, "-ldflags", ["-s -w", ...STAMPS].join(" ")];
const PACKAGES = {
  kube: "./kube",
  coredns: "./coredns",
  helm: "helm.sh/helm/v3/cmd/helm",
  "kube-state-metrics": "k8s.io/kube-state-metrics/v2",
} as const;
export const ALL_PROGRAMS: readonly Program[] = [
  "kube",
  "coredns",
  "helm",
  "helm4",
  "pause",
  "kube-state-metrics",
];

/** Returns the path of a program, which may not exist yet. It contains a digest of the sources. */
async function programPath(program: Program): Promise<string> {
  const file = program === "helm4" ? `helm-${HELM_4}` : program;
  return join(cacheFolder(), `kubernetes-${await digest()}`, file);
}

/**
 * Builds the missing programs and returns the paths of all. With an empty Go cache `kube` takes
 * about 4 minutes of CPU time, or 13 where micromamba can't install the programs of Kubernetes.
 */
export async function buildPrograms<P extends Program>(
  programs: readonly P[],
  say: (line: string) => void,
): Promise<Record<P, string>> {
  const paths = {} as Record<P, string>;
  for (const program of programs) {
    const path = await programPath(program);
    paths[program] = path;
    if (!existsSync(path)) {
      const started = performance.now();
      say(`building ${program} (only the first time; kube takes 2 to 13 minutes) ...`);
      await build(program, path);
      say(`built ${program} in ${Math.round((performance.now() - started) / 1000)} s`);
    }
    const now = new Date();
    // removeOldBuilds() uses this time. It can't be set in the cache of another user.
    await utimes(join(path, ".."), now, now).catch(() => undefined);
  }
  await removeOldBuilds(say);
  return paths;
}

/** Builds into a temporary folder and renames, so that a killed build leaves no partial binary. */
async function build(program: Program, path: string): Promise<void> {
  await requireGo(program);
  await mkdir(join(path, ".."), { recursive: true });
  const folder = await mkdtemp(join(path, "..", `.build-${program}-`));
  const out = join(folder, program);
  const options = { cwd: SOURCES, env: { ...process.env, ...GO_ENV }, maxBuffer: 1 << 24 };
  try {
    if (program === "pause") {
      const source = join(SOURCES, "pause/pause.c");
      await run("gcc", ["-Os", "-static", "-o", out, source], { timeout: 60_000 });
    } else if (program === "helm4") {
      await rename(await installHelm4(folder), out);
    } else if (program === "helm" && (await installKubernetes(path, folder))) {
      await symlink("kubernetes/bin/helm", out);
    } else {
      const tags = program === "kube" && !(await installKubernetes(path, folder)) ? TAGS : [];
      await run("go", ["build", ...FLAGS, ...tags, "-o", out, PACKAGES[program]], {
        ...options,
        timeout: BUILD_MS_MAX,
      });
    }
    await rename(out, path);
  } catch (error) {
    const text = error instanceof Error ? error.message : String(error);
    // Go first lists its downloads.
    throw new Error(`Could not build ${program}: ${text.split("\n").slice(-6).join(" | ")}`, {
      cause: error,
    });
  } finally {
    await rm(folder, { recursive: true, force: true });
  }
}

/**
 * Installs the programs of Kubernetes into `kubernetes/` below the folder of `path`, unless they
 * are there. Returns false where they must be built.
 */
async function installKubernetes(path: string, temporary: string): Promise<boolean> {
  const prefix = join(path, "../kubernetes");
  if (existsSync(prefix)) return true;
  const partial = join(temporary, "kubernetes");
  if (!(await micromambaInstall(partial, INSTALLED))) return false;
  await rename(partial, prefix).catch((error: unknown) => {
    // Another build was faster.
    if (!existsSync(prefix)) throw error;
  });
  return true;
}

/** Installs Helm 4 below `folder`, from conda-forge or else from its sources. Returns its path. */
async function installHelm4(folder: string): Promise<string> {
  const prefix = join(folder, "installed");
  if (!(await micromambaInstall(prefix, [`kubernetes-helm=${HELM_4}`]))) {
    const env = { ...process.env, ...GO_ENV, GOBIN: join(prefix, "bin") };
    const source = `helm.sh/helm/v4/cmd/helm@v${HELM_4}`;
    await run("go", ["install", ...GO_FLAGS, source], { env, timeout: BUILD_MS_MAX });
  }
  return join(prefix, "bin/helm");
}

async function requireGo(program: Program): Promise<void> {
  await run("go", ["version"]).catch((error: unknown) => {
    throw new Error(
      `${program} is not in ${cacheFolder()}, and building it needs Go: install Go 1.24.5 or later`,
      { cause: error },
    );
  });
}

let digested: Promise<string> | undefined;

function digest(): Promise<string> {
  digested ??= digestOf();
  return digested;
}

async function digestOf(): Promise<string> {
  const hash = createHash("sha256").update(
    JSON.stringify([FLAGS, PACKAGES, INSTALLED, process.arch]),
  );
  const entries = await readdir(SOURCES, { recursive: true, withFileTypes: true });
  const files = entries
    .filter((entry) => entry.isFile())
    .map((entry) => join(entry.parentPath, entry.name));
  for (const file of files.toSorted()) {
    hash
      .update(file.slice(SOURCES.length))
      .update("\0")
      .update(await readFile(file));
  }
  return hash.digest("hex").slice(0, 16);
}

/** Removes builds of other versions that were not used for two weeks. Each has 260 MB. */
async function removeOldBuilds(say: (line: string) => void): Promise<void> {
  const current = `kubernetes-${await digest()}`;
  for (const name of await readdir(cacheFolder())) {
    if (!name.startsWith("kubernetes-") || name === current) continue;
    const folder = join(cacheFolder(), name);
    if (Date.now() - (await stat(folder)).mtimeMs < UNUSED_MS_MAX) continue;
    say(`removing ${folder}: unused for two weeks`);
    await rm(folder, { recursive: true, force: true });
  }
}

/** Returns `e2e/cluster` in the repository. This module may run from `dist`, which has no scripts. */
export function sourceFolder(): string {
  for (let folder = import.meta.dirname; ; folder = dirname(folder)) {
    const found = join(folder, "e2e/cluster");
    if (existsSync(join(found, "programs/go.mod"))) return found;
    if (dirname(folder) === folder) {
      throw new Error(`Found no e2e/cluster above ${import.meta.dirname}`);
    }
  }
}
