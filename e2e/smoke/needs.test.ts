import { execFileSync, spawnSync } from "node:child_process";
import { mkdtempSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, expect, test } from "@jest/globals";
import { project } from "../docs/documents.ts";
import { onPath } from "../tools/apt.ts";

const root = mkdtempSync(join(tmpdir(), "metamaster-needs-"));
afterAll(() => rmSync(root, { recursive: true }));

/** The script of each program of a machine. Undefined if the program is missing. */
type Programs = Readonly<Record<string, string | undefined>>;
const uname = (system: string, processor: string): string =>
  `[ $1 = -s ] && echo ${system} || echo ${processor}`;
/** A Node.js that can't load RocksDB, and prints this error of the dynamic linker. */
const failsToLoad = (error: string): Programs => ({ node: `echo ${error}; exit 1` });
const GOOD: Programs = {
  uname: uname("Linux", "x86_64"),
  node: "echo v20.0.0",
  id: "echo 0",
  npm: "",
  getconf: "",
  go: "",
  "apt-get": "",
  micromamba: "",
};

const FAULTS: readonly (readonly [string, Programs, string])[] = [
  ["demo test install build lint", { node: undefined }, "Node.js 20"],
  ["demo test install build lint", { node: "echo v18.1.0" }, "v18.1.0"],
  ["demo test install build lint", { npm: undefined }, "the package npm"],
  ["demo test unit install test-system", { uname: uname("Darwin", "arm64") }, "needs Linux"],
  ["demo test install", { uname: uname("Linux", "riscv64") }, "riscv64"],
  ["demo test install", { getconf: "exit 1" }, "glibc"],
  ["test-system release cluster integration kube bench", { go: undefined }, "needs Go"],
  ["test-system cluster", { id: "echo 1000" }, "needs root"],
  ["test-system release", { "apt-get": undefined }, "Debian"],
  ["test-system", { uname: uname("Linux", "aarch64") }, "amd64"],
  ["models", {}, "g++"],
  ["needs-rocksdb", failsToLoad("libatomic.so.1: cannot open shared object file"), "libatomic1"],
  ["needs-rocksdb", failsToLoad("libc.so.6: version GLIBC_2.34 not found"), "Debian 12"],
  ["test-system", { micromamba: undefined }, "micromamba"],
];
const cells = FAULTS.flatMap(([targets, programs, text]) =>
  targets.split(" ").map((target) => [target, text, programs] as const),
);

test.each(cells)("`make %s` in a new clone says only: %s", (target, text, programs) => {
  const clone = mkdtempSync(join(root, "clone-"));
  for (const name of ["Makefile", "package-lock.json", "scripts"]) {
    symlinkSync(join(project, name), join(clone, name));
  }
  symlinkSync("/bin/sh", join(clone, "sh"));
  for (const [name, script] of Object.entries({ ...GOOD, ...programs })) {
    if (script !== undefined) {
      writeFileSync(join(clone, name), `#!/bin/sh\n${script}\n`, { mode: 0o755 });
    }
  }
  const options = { cwd: clone, env: { PATH: clone }, encoding: "utf8" } as const;
  const { status, stdout, stderr } = spawnSync(onPath("make") ?? "make", [target], options);
  expect([status, stdout]).toEqual([2, ""]);
  expect(stderr).toMatch(new RegExp(`^\`make ${target}\` needs .+: .+\\.\\nmake: .*\\n$`));
  expect(stderr).toContain(text);
});

test("`make help` shows at most four targets for tests, and `make help-all` the others", () => {
  const [first, all] = ["help", "help-all"].map((target) => {
    const text = execFileSync("make", [target], { cwd: project, encoding: "utf8" });
    return /^Test\n((?: .*\n)+)/m
      .exec(text)?.[1]
      ?.match(/^ +make \S+/gm)
      ?.map((line) => line.trim());
  });
  expect(first).toEqual(["make test", "make unit", "make test-system"]);
  expect(all).toEqual(expect.arrayContaining(["make test", "make sim"]));
});
