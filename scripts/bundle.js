/**
 * Bundles the sidecar's command line, its HTTP thread and its watchdog into dist/sidecar/app: `node
 * scripts/bundle.js`. They start in half the time and need 16 MB less memory than the separate
 * files, because most of what their packages contain is never used.
 */
import { readdirSync, rmSync, writeFileSync } from "node:fs";
import { basename, join, resolve } from "node:path";
import { buildSync } from "esbuild";

const project = resolve(import.meta.dirname, "..");
/** Where `make build` puts the sidecar. */
export const SIDECAR = join(project, "dist/sidecar/app");
/**
 * Stay in node_modules: native modules, and one that google-auth-library imports in a way that
 * works only outside of a bundle.
 */
export const NOT_BUNDLED = [
  "@node-rs/crc32",
  "@node-rs/xxhash",
  "lz4-napi",
  "snappy",
  "https-proxy-agent",
];

/**
 * Functions keep their names, so that a stack trace can be read.
 *
 * @param {import("esbuild").BuildOptions} options
 */
export function bundle(options) {
  return buildSync({
    bundle: true,
    platform: "node",
    format: "esm",
    target: "node24",
    minifySyntax: true,
    minifyWhitespace: true,
    lineLimit: 200,
    logLevel: "warning",
    // For packages that aren't ES modules.
    banner: {
      js: 'import { createRequire } from "node:module"; const require = createRequire(import.meta.url);',
    },
    ...options,
  });
}

if (import.meta.main) {
  const { metafile } = bundle({
    absWorkingDir: project,
    entryPoints: {
      main: "sidecar/src/tools/cli/main.ts",
      "drill-main": "sidecar/src/tools/trial/drill-main.ts",
      "remote-main": "sidecar/src/runtime/http/remote-main.ts",
      "watchdog-main": "sidecar/src/runtime/pod/watchdog-main.ts",
    },
    outdir: SIDECAR,
    // What is imported later stays in files of its own.
    splitting: true,
    // `debug` uses the second one only if it is there.
    external: [...NOT_BUNDLED, "supports-color"],
    // The ES modules of a package can be left out one by one.
    mainFields: ["module", "main"],
    metafile: true,
  });
  const parts = metafile?.outputs ?? {};
  writeFileSync(join(SIDECAR, "parts.json"), JSON.stringify(parts));
  const names = new Set(Object.keys(parts).map((path) => basename(path)));
  for (const name of readdirSync(SIDECAR)) {
    if (name.endsWith(".js") && !names.has(name)) rmSync(join(SIDECAR, name), { force: true });
  }
}
