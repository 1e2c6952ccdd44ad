/** The native programs, built for arm64 and run by QEMU. */
import { execFile } from "node:child_process";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { promisify } from "node:util";
import { afterAll, beforeAll, describe, expect, test } from "@jest/globals";
import { silent } from "../../sidecar/src/base/testing/silent-logger.ts";
import { NodeFileSystem } from "../../sidecar/src/base/system/node-file-system.ts";
import { createSyncListener } from "../../sidecar/src/runtime/durability/sync-listener.ts";
import { ARM64_COMPILER, ARM64_EMULATOR, ARM64_ROOT, buildForArm64 } from "../tools/arm64.ts";
import { until } from "../tools/wait.ts";
import { proxyTests } from "./proxy-tests.ts";

const run = promisify(execFile);

describe("on arm64", () => {
  let directory: string;
  let compilerOutput: string;

  beforeAll(async () => {
    directory = mkdtempSync(join(tmpdir(), "mm-arm64-"));
    compilerOutput = await buildForArm64(directory);
    const script = `#!/bin/sh\nexec ${ARM64_EMULATOR} ${directory}/hold-replies "$@"\n`;
    writeFileSync(join(directory, "emulated"), script, { mode: 0o755 });
  });

  afterAll(() => rmSync(directory, { recursive: true }));

  test("all native programs compile without a warning", () => {
    expect(compilerOutput).toBe("");
  });

  test("the library holds the syncs of a WAL, and no others", async () => {
    const program = join(directory, "program");
    const socket = join(directory, "sync.sock");
    const database = join(directory, "db");
    mkdirSync(database);
    await run(ARM64_COMPILER, ["-pthread", "-o", program, resolve("e2e/cli/syncing-program.c")]);
    const questions: string[] = [];
    const confirmed = Promise.withResolvers<void>();
    const server = createSyncListener(socket, {
      logger: silent,
      fs: new NodeFileSystem(),
      dataDirectory: database,
      isReplicated: (path) => path !== "LOG",
      onSync: async (sync) => {
        if (sync?.place !== "Replicated") return;
        questions.push(join(database, sync.path));
        await confirmed.promise;
      },
    });
    await server.listen();
    const stop = new AbortController();
    const serving = server.run(stop.signal);
    const wal = join(database, "000012.log");
    const options = ["-L", ARM64_ROOT, "-E", `LD_PRELOAD=${directory}/sync-barrier.so`];
    const env = { ...process.env, METAMASTER_SYNC: socket };
    const ended = run(ARM64_EMULATOR, [...options, program, "2", join(database, "LOG"), wal], {
      env,
    });
    try {
      await until("two threads of two processes ask", () => questions.length >= 4);
      expect(ended.child.exitCode).toBeNull();
    } finally {
      confirmed.resolve();
      await ended.finally(() => stop.abort());
      await serving;
    }
    expect([(await ended).stdout, questions]).toEqual(["synced\n", [wal, wal, wal, wal]]);
  });

  describe("a proxy with the native program", () => {
    proxyTests(() => join(directory, "emulated"));
  });
});
