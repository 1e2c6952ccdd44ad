/** Builds a release, installs each of its files in an empty place, and uses it there. */
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import {
  copyFileSync,
  existsSync,
  globSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { promisify } from "node:util";
import { afterAll, beforeAll, describe, expect, test } from "@jest/globals";
import { parse } from "yaml";
import { VERSION } from "../../release/files.ts";
import { Helm } from "../chart/helm.ts";
import { TestCluster } from "../cli/test-cluster.ts";
import { MemberProcess } from "../cli/member-process.ts";
import { startApiServer, type ApiServer } from "../cluster/api-server.ts";
import { untilEstablished } from "../cluster/established.ts";
import { writeKubectl } from "../cluster/kubectl-plugin.ts";
import { buildPrograms } from "../cluster/programs.ts";
import { progressOf, verifyRows } from "../failover/test-master.ts";
import { buildTestMaster } from "../rocksdb/build-program.ts";
import { requireRocksdbTools } from "../rocksdb/rocksdb-tools.ts";
import { onPath } from "../tools/apt.ts";
import { ARM64_EMULATOR, ARM64_ROOT } from "../tools/arm64.ts";
import { killTree } from "../tools/processes.ts";
import { until } from "../tools/wait.ts";
import { expectCommandsWork } from "./installed-commands.ts";

const IMAGE = `example.com:5000/metamaster@sha256:${"1".repeat(64)}`;
const HOMEPAGE = "https://example.com/metamaster";
const PLUGIN = `kubectl-metamaster-${VERSION}.tar.gz`;
const CHART = `metamaster-chart-${VERSION}.tgz`;
const NPM_PACKAGE = `metamaster-npm-${VERSION}.tgz`;
const ARCHITECTURES = ["amd64", "arm64"] as const;
const NATIVE = process.arch === "x64" ? "amd64" : "arm64";
const UNPRIVILEGED = 65534;

const place = mkdtempSync(join(tmpdir(), "metamaster-installed-"));
const released = (name = ""): string => join(place, VERSION, name);
const tarballOf = (architecture: string): string =>
  `metamaster-${VERSION}-linux-${architecture}.tar.gz`;
const npmPackage = join(place, "npm/lib/node_modules/metamaster");

/** Runs a program in the empty place. Returns all that it has printed. */
async function run(program: string, args: readonly string[], env = process.env): Promise<string> {
  const { stdout, stderr } = await promisify(execFile)(program, args, { cwd: place, env });
  return stdout + stderr;
}

async function unpack(archive: string, folder: string, ...options: string[]): Promise<void> {
  mkdirSync(join(place, folder));
  await run("tar", ["-xzf", released(archive), "-C", folder, ...options]);
}

beforeAll(async () => {
  // Other tests are using the result of the build.
  const command = "make release --assume-old=build";
  const variables = `OUT=${place} IMAGE=${IMAGE} HOMEPAGE=${HOMEPAGE}`;
  await promisify(execFile)("sh", ["-c", `${command} ${variables}`]);
  for (const each of ARCHITECTURES) await unpack(tarballOf(each), each, "--strip-components=1");
  await unpack(PLUGIN, "plugin");
  const options = [
    "--global",
    "--prefix=npm",
    "--prefer-offline",
    "--no-audit",
    "--ignore-scripts",
  ];
  await run("npm", ["install", ...options, released(NPM_PACKAGE)]);
}, 30 * 60_000);

afterAll(() => rmSync(place, { recursive: true, force: true, maxRetries: 20 }));

test("every file has its checksum", async () => {
  const { stdout } = await promisify(execFile)("sha256sum", ["--check", "SHA256SUMS"], {
    cwd: released(),
  });
  const names = readdirSync(released()).filter((name) => name !== "SHA256SUMS");
  expect(stdout).toBe(names.map((name) => `${name}: OK\n`).join(""));
  const { spec } = parse(readFileSync(released("krew.yaml"), "utf8")) as {
    spec: { platforms: [{ uri: string; sha256: string }] };
  };
  const [{ uri, sha256 }] = spec.platforms;
  expect(uri).toBe(`${HOMEPAGE}/releases/download/v${VERSION}/${PLUGIN}`);
  expect(readFileSync(released("SHA256SUMS"), "utf8")).toContain(`${sha256}  ${PLUGIN}\n`);
});

test.each([
  ["amd64", "dist/sidecar/app", ["Node.js", "The GNU C"]],
  ["arm64", "dist/sidecar/app", ["Node.js", "The GNU C"]],
  ["npm/lib/node_modules/metamaster", "dist/sidecar/app", ["The GNU C"]],
  ["npm/lib/node_modules/metamaster", "dist/bin", []],
  ["plugin", "dist/bin", []],
])("%s has our license and those of all that it contains", (folder, bundle, others) => {
  const read = (name: string): string => readFileSync(join(place, folder, name), "utf8");
  expect(read("LICENSE")).toBe(readFileSync("LICENSE", "utf8"));
  const parts = readFileSync(join(bundle, "parts.json"), "utf8");
  const found = parts.matchAll(/node_modules\/((?:@[^/]+\/)?[^@/][^/]*)\/(?!node_modules)/g);
  const bundled = new Set([...found].map(([, name]) => name));
  expect(bundled).toContain("commander");
  const licenses = read("THIRD-PARTY-LICENSES");
  expect([...bundled, ...others].filter((name) => !licenses.includes(`== ${name} `))).toEqual([]);
});

describe.each([...ARCHITECTURES, "npm/lib/node_modules/metamaster"])("%s", (name) => {
  const folder = join(place, name);
  const filesOf = (pattern: string): string[] => globSync(pattern, { cwd: folder });
  const read = (path: string): string => readFileSync(join(folder, path), "utf8");
  const isMissing = (path: string): boolean => !existsSync(join(folder, path));

  test("has each page that an error, the help or the unit names", () => {
    const texts = filesOf("{*.service,{lib/app,x64,arm64}/dist/sidecar/app/*.js}").map(read);
    texts.push(readFileSync(join(place, "plugin/kubectl-metamaster"), "utf8"));
    const named = texts.flatMap((text) => text.match(/(?<![\w/-])docs\/[\w/-]+\.md/g) ?? []);
    expect(named).toContain("docs/reference/errors.md");
    expect(named.filter(isMissing)).toEqual([]);
  });

  test("has documentation without dead links, and completions", () => {
    const targets = filesOf("{*.md,{docs,examples}/**/*.md}").flatMap((page) => {
      const prose = read(page).replaceAll(/```[^]*?```|`[^`]*`/g, "");
      const links = prose.match(/(?<=\]\()(?![a-z]+:)[^)#\s]+/g) ?? [];
      return links.map((link) => join(dirname(page), link));
    });
    const some = ["CHANGELOG.md", "LICENSE", "docs/images/ui.png", "examples/quickstart.yaml"];
    expect(targets).toEqual(expect.arrayContaining(some));
    expect(targets.filter(isMissing)).toEqual([]);
    expect(read("README.md")).toContain(`(${HOMEPAGE}/blob/v${VERSION}/CONTRIBUTING.md)`);
    expect(filesOf("docs/{.vitepress,package.json,node_modules}")).toEqual([]);
    const installed = read("docs/guides/install.md").match(
      /(?<=\/opt\/metamaster\/)completions\/\S+/g,
    );
    expect(installed?.toSorted()).toEqual(filesOf("completions/*").toSorted());
  });
});

describe.each([
  ["amd64", "X86-64", "x64"],
  ["arm64", "AArch64", "arm64"],
])("for %s", (architecture, machine, cpu) => {
  test("all machine code has this architecture", async () => {
    const folders = [join(place, architecture), join(npmPackage, cpu)];
    const programs = folders
      .flatMap((folder) => readdirSync(folder, { recursive: true, withFileTypes: true }))
      .filter((entry) => entry.isFile() && /^[\w-]+$|\.(so|node)$/.test(entry.name))
      .map((entry) => join(entry.parentPath, entry.name))
      .filter((path) => readFileSync(path).subarray(1, 4).toString() === "ELF");
    const headers = await run("readelf", ["--file-header", ...programs]);
    const machines = [...headers.matchAll(/Machine:.* (\S+)$/gm)].map(([, name]) => name);
    expect(machines).toEqual(programs.map(() => machine));
    // Node.js, four native modules, and three C programs in each folder.
    expect(programs.length).toBeGreaterThanOrEqual(11);
  });

  test.each(["cut-network", "hold", "hold-replies", "sync-barrier.so"])(
    "%s is hardened",
    async (name) => {
      const path = join(place, architecture, "lib/app/dist/sidecar/app", name);
      const headers = await run("readelf", ["--wide", "--file-header", "--segments", "-d", path]);
      expect(headers).toMatch(/Type: +DYN/);
      expect(headers).toContain("GNU_RELRO");
      expect(headers).toMatch(/FLAGS.*NOW/);
      expect(headers).toMatch(/GNU_STACK.* RW /);
      const options = await run("readelf", ["--string-dump=.GCC.command.line", path]);
      expect(options).toContain("-fstack-protector-strong");
    },
  );
});

const unit = (): string =>
  readFileSync(join(place, NATIVE, "metamaster.service"), "utf8").replaceAll(
    "/opt/metamaster",
    join(place, NATIVE),
  );

test("systemd accepts the unit without a warning", async () => {
  const path = join(place, "metamaster.service");
  writeFileSync(path, unit());
  expect(await run("systemd-analyze", ["verify", path])).toBe("");
  writeFileSync(path, unit().replace("KillMode=mixed", "KillMode=mix"));
  expect(await run("systemd-analyze", ["verify", path]).catch(String)).toContain("mix");
});

describe("after the loss of a member that was started by the command of the unit", () => {
  let master: string;
  let member: MemberProcess;

  beforeAll(async () => {
    const tools = requireRocksdbTools();
    master = join(place, "master");
    copyFileSync(await buildTestMaster(tools), master);
    const more = "wal:\n  maxDelay: 1m\ndurability: OnSync";
    member = new MemberProcess({ name: "alpha", root: place, lease: "1m", more });
    const command = (/^ExecStart=(.*)$/m.exec(unit())?.[1] ?? "")
      .replace("/etc/metamaster/metamaster.yaml", member.config)
      .replace("$MASTER", `${master} write ${member.database} --sync --rate=100`);
    // Like the unit's user, this one can't write to the installation.
    const user = process.getuid?.() === 0 ? { uid: UNPRIVILEGED, gid: UNPRIVILEGED } : undefined;
    await run("chmod", ["a+rx", place]);
    if (user) await run("chown", ["-R", `${UNPRIVILEGED}`, member.directory, "bucket"]);
    writeFileSync(member.log, "");
    await run("chmod", ["a+w", member.log]);
    const script = `exec setpriv --no-new-privs ${command} >${member.log} 2>&1`;
    const env = { PATH: "/usr/bin:/bin" };
    const child = spawn("sh", ["-c", script], { ...user, cwd: place, env, stdio: "ignore" });
    const ended = once(child, "exit");
    try {
      const details = (): string => member.output.slice(-4000);
      await until("100 rows", () => progressOf(member).acknowledged >= 100, { details });
      expect(readlinkSync(`/proc/${child.pid}/exe`)).toBe(join(place, NATIVE, "lib/node"));
    } finally {
      if (child.pid !== undefined) killTree(child.pid);
      await ended;
    }
    rmSync(member.data, { recursive: true, maxRetries: 20 });
  }, 10 * 60_000);

  /** A folder for PATH with links to these programs and no others. */
  function only(...programs: string[]): NodeJS.ProcessEnv {
    const folder = mkdtempSync(join(place, "path-"));
    for (const path of programs) symlinkSync(path, join(folder, path.replace(/.*\//, "")));
    return { PATH: folder };
  }

  const arm64 = ["arm64/lib/node", "arm64/lib/app/sidecar/bin/metamaster.js"];
  const installations: Record<string, (args: string[]) => Promise<string>> = {
    "the tarball on a machine without Node.js": (args) =>
      run(
        "metamaster",
        args,
        only(join(place, NATIVE, "bin/metamaster"), onPath("readlink") ?? ""),
      ),
    "the tarball for arm64": (args) => run(ARM64_EMULATOR, ["-L", ARM64_ROOT, ...arm64, ...args]),
    "the npm package": (args) =>
      run("metamaster", args, only(join(place, "npm/bin/metamaster"), process.execPath)),
  };

  test.each(Object.entries(installations))(
    "%s restores every acknowledged row",
    async (_name, metamaster) => {
      const to = mkdtempSync(join(place, "restored-"));
      await metamaster(["restore", "--config", member.config, "--to", to]);
      const rows = await verifyRows(master, ["verify", join(to, "meta")]);
      expect(rows).toBeGreaterThanOrEqual(progressOf(member).acknowledged);
    },
    5 * 60_000,
  );

  test("the tarball knows its version", async () => {
    expect(await run(join(place, NATIVE, "bin/metamaster"), ["--version"])).toBe(`${VERSION}\n`);
  });

  // A store's client and the native modules are loaded only when they are needed.
  test.each([
    ["the tarball", join(place, NATIVE, "lib/app")],
    ["the npm package", join(npmPackage, process.arch)],
  ])("%s can load all of its modules", async (_name, app) => {
    const { dependencies } = JSON.parse(readFileSync(join(npmPackage, "package.json"), "utf8")) as {
      dependencies: object;
    };
    const folder = join(app, "dist/sidecar/app");
    const files = readdirSync(folder).filter((name) => /(?<!main)\.js$/.test(name));
    const modules = [...Object.keys(dependencies), ...files.map((name) => `./${name}`)];
    const script = join(folder, "load.mjs");
    writeFileSync(script, modules.map((name) => `await import("${name}");`).join("\n"));
    expect(await run(process.execPath, ["--no-warnings", script])).toBe("");
  });
});

describe("the npm package", () => {
  const cluster = new TestCluster();

  test("has both commands, and protects a master with the default settings", () =>
    expectCommandsWork(join(place, "npm/bin"), cluster));
});

describe("on a new Kubernetes cluster", () => {
  let server: ApiServer | undefined;

  async function expectInstalled(install: (server: ApiServer) => Promise<unknown>): Promise<void> {
    await server?.stop();
    server = await startApiServer();
    await install(server);
    await untilEstablished(server);
    const deployment = ["get", "deployment", "metamaster-operator", "-n", "metamaster-system"];
    const path = "jsonpath={..image} {..env[?(@.name=='METAMASTER_IMAGE')].value}";
    expect(await server.kubectl([...deployment, "-o", path])).toBe(`${IMAGE} ${IMAGE}`);
  }

  afterAll(() => server?.stop());

  test("the chart installs the operator with the image of the release", async () => {
    const helm = await Helm.open();
    const args = ["metamaster", released(CHART), "-n", "metamaster-system", "--create-namespace"];
    try {
      await expectInstalled(({ kubeconfig }) => helm.run(["install", ...args], kubeconfig));
    } finally {
      await helm.close();
    }
  });

  test("install.yaml does the same, and the plugin finds a cluster", async () => {
    await expectInstalled(async (api) => {
      await api.kubectl(["apply", "--server-side", "-f", released("install.yaml")]);
    });
    await server?.kubectl(["apply", "-f", "-"], readFileSync("examples/quickstart.yaml", "utf8"));
    const folder = join(place, "plugin");
    await writeKubectl(folder, (await buildPrograms(["kube"], () => undefined)).kube);
    const env = { PATH: `${folder}:${dirname(process.execPath)}`, KUBECONFIG: server?.kubeconfig };
    // No operator runs here, so the cluster is not ready and the exit code says so.
    const printed = await run("kubectl", ["metamaster", "status", "meta"], env).catch(
      (error: unknown) => (error as { stdout: string }).stdout,
    );
    expect(printed).toMatch(/^meta in default: /);
    // The completion of each shell runs this command.
    const complete = (...words: string[]): Promise<string> =>
      run("kubectl", ["__complete", "metamaster", ...words], env);
    expect(await complete("")).toMatch(/^switchover$/m);
    expect(await complete("status", "-o", "")).toMatch(/^text\njson\n:4\n/);
  });
});
