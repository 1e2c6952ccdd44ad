import { spawn } from "node:child_process";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { text } from "node:stream/consumers";
import { expect, test } from "@jest/globals";
import { podTest } from "../tools/pod-test.ts";
import { listenLocally } from "../tools/local-server.ts";
import { METAMASTER, POD_ENVIRONMENT } from "./member-process.ts";

/** Prints at exit which files were loaded and which modules of Node.js. */
const HOOK = `
import { registerHooks } from "node:module";
const files = [];
registerHooks({ load: (url, context, next) => (files.push(url), next(url, context)) });
process.on("exit", () => process.stdout.write("\\nLOADED " + JSON.stringify({ files, builtins: process.moduleLoadList })));
`;

interface LoadedModules {
  /** Sources that the loaded parts of the bundle were made of. */
  readonly files: readonly string[];
  readonly builtins: readonly string[];
}

/** Runs `metamaster <args>`, which may fail. */
async function modulesLoadedBy(args: readonly string[], variables = {}): Promise<LoadedModules> {
  const hook = `data:text/javascript,${encodeURIComponent(HOOK)}`;
  const child = spawn(process.execPath, ["--import", hook, METAMASTER, ...args], {
    env: { ...process.env, ...variables },
    stdio: ["ignore", "pipe", "ignore"],
    timeout: 60_000,
  });
  const stdout = await text(child.stdout);
  const loaded = JSON.parse(stdout.slice(stdout.lastIndexOf("LOADED ") + 7)) as LoadedModules;
  const names = new Set(loaded.files.map((file) => basename(file)));
  const files = Object.entries(parts)
    .filter(([part]) => names.has(basename(part)))
    .flatMap(([, { inputs }]) => Object.entries(inputs))
    .filter(([, { bytesInOutput }]) => bytesInOutput > 0)
    .map(([source]) => source);
  return { ...loaded, files };
}

/** What `make build` has put into each file of the bundle. */
const parts = JSON.parse(readFileSync("dist/sidecar/app/parts.json", "utf8")) as Record<
  string,
  {
    readonly inputs: Record<string, { readonly bytesInOutput: number }>;
    readonly entryPoint?: string;
    readonly exports: readonly string[];
  }
>;

// esbuild gives a CommonJS package that is imported later only a default export.
test("packages that are imported later work in the bundle", () => {
  const names = Object.values(parts)
    .filter(({ entryPoint, exports }) => entryPoint !== undefined && exports.join() === "default")
    .map(({ entryPoint = "" }) => /.*node_modules\/((?:@[^/]+\/)?[^/]+)/.exec(entryPoint)?.[1]);
  // Only their default export is used.
  expect(new Set(names)).toEqual(new Set(["mime", "p-limit", "pino-pretty"]));
});

// Every loaded module costs memory and delays a failover.
podTest("a member loads only the modules that it needs", async () => {
  const root = mkdtempSync(join(tmpdir(), "metamaster-e2e-loaded-"));
  try {
    const config = join(root, "metamaster.yaml");
    mkdirSync(join(root, "bucket"));
    const rest = `member: a\nbucket:\n  url: s3://b\n  endpoint: http://127.0.0.1:1\nhttp:\n  address: 256.0.0.1:0`;
    writeFileSync(
      config,
      `cluster: test\ndurability: Async\ndataDirectory: data\nwatchdogSocket: watchdog.sock\nsyncDirectory: .\n${rest}\n`,
    );
    const { files, builtins } = await modulesLoadedBy(
      ["sidecar", "--config", config],
      POD_ENVIRONMENT,
    );
    const isLoaded = (part: string): boolean => files.some((file) => file.includes(part));
    const needed = ["/app/run-member.ts", "/member/member.ts", "node_modules/pino/"];
    expect(needed.filter(isLoaded)).toEqual(needed);
    const unneeded = [
      "node_modules/pino-pretty/",
      "node_modules/table/",
      "/google",
      "/cli/commands/log-command.ts",
      "/zod/v4/locales/de.",
    ];
    expect(unneeded.filter(isLoaded)).toEqual([]);
    expect(builtins.filter((name) => /undici|http2/.test(name))).toEqual([]);
    const status = await modulesLoadedBy(["status", "--config", config]);
    expect(status.files.filter((file) => file.includes("/replica/ship/"))).toEqual([]);
  } finally {
    rmSync(root, { recursive: true, force: true });
  }
});

const CLIENTS = ["@aws-sdk/", "google-auth-library/", "@azure/storage-blob/", "@azure/identity/"];
const AZURE = "az://account.blob.core.windows.net/meta";

test.each([
  ["file:///missing", [], {}],
  ["s3://bucket", ["@aws-sdk/"], { AWS_ACCESS_KEY_ID: "a", AWS_SECRET_ACCESS_KEY: "b" }],
  ["gs://bucket", ["google-auth-library/"], {}],
  [AZURE, ["@azure/storage-blob/"], { AZURE_STORAGE_KEY: "a2V5" }],
  [AZURE, ["@azure/storage-blob/", "@azure/identity/"], { AZURE_FEDERATED_TOKEN_FILE: "missing" }],
])("%s loads the clients %j and no others", async (url, expected, variables) => {
  const root = mkdtempSync(join(tmpdir(), "metamaster-e2e-loaded-"));
  // The member ends at once, because this server has no TLS.
  const store = createServer();
  try {
    const address = await listenLocally(store);
    const endpoint = url.startsWith("file:") ? "" : `, endpoint: "https://${address}"`;
    const config = join(root, "metamaster.yaml");
    const rest = "cluster: test\nmember: a\ndurability: Async\ndataDirectory: data";
    writeFileSync(config, `${rest}\nbucket: { url: "${url}"${endpoint} }\n`);
    const { files } = await modulesLoadedBy(["run", "--config", config, "--", "true"], variables);
    expect(files).toContain("sidecar/src/bucket/open.ts");
    expect(CLIENTS.filter((name) => files.some((file) => file.includes(name)))).toEqual(expected);
  } finally {
    store.close();
    rmSync(root, { recursive: true, force: true });
  }
});
