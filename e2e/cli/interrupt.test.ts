import { spawn } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer, type Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, jest, test } from "@jest/globals";
import { METAMASTER } from "./member-process.ts";
import { listenLocally } from "../tools/local-server.ts";

jest.setTimeout(120_000);

test.each(["SIGTERM", "SIGINT"] as const)(
  "%s interrupts a command that waits for its store, which then prints how to continue",
  async (name) => {
    const root = mkdtempSync(join(tmpdir(), "metamaster-e2e-interrupt-"));
    const sockets: Socket[] = [];
    const requested = Promise.withResolvers<void>();
    // This store accepts requests and never answers.
    const store = createServer((socket) => {
      sockets.push(socket);
      socket.on("error", () => undefined);
      socket.once("data", () => requested.resolve());
    });
    try {
      const address = await listenLocally(store);
      const lines = [
        "cluster: test",
        "member: alpha",
        "dataDirectory: data",
        "bucket:",
        "  url: s3://nowhere/prefix",
        `  endpoint: http://${address}`,
      ];
      writeFileSync(join(root, "metamaster.yaml"), lines.join("\n"));
      const args = [
        "restore",
        "--config",
        join(root, "metamaster.yaml"),
        "--to",
        join(root, "restored"),
      ];
      const child = spawn(process.execPath, [METAMASTER, ...args], {
        stdio: ["ignore", "ignore", "pipe"],
        env: {
          ...process.env,
          AWS_ACCESS_KEY_ID: "a",
          AWS_SECRET_ACCESS_KEY: "b",
          AWS_EC2_METADATA_DISABLED: "true",
        },
      });
      let printed = "";
      child.stderr.on("data", (chunk: Buffer) => (printed += chunk.toString()));
      const ended = new Promise<number | null>((resolve) => child.once("close", resolve));
      await requested.promise;
      child.kill(name);
      expect(await ended).toBe(130);
      expect(printed).toContain(`Interrupted by ${name}`);
      expect(printed).toContain("a restore continues where it stopped");
      expect(printed).not.toMatch(/unexpected error|bug in MetaMaster/);
    } finally {
      for (const socket of sockets) socket.destroy();
      await new Promise((resolve) => store.close(resolve));
      rmSync(root, { recursive: true, force: true });
    }
  },
);
