/**
 * Clients that come in crowds, vanish or are passed on. Each case runs in a network namespace of
 * its own.
 */
import { execFile } from "node:child_process";
import { join } from "node:path";
import { promisify } from "node:util";
import { expect, test } from "@jest/globals";
import { slowTest } from "../../tools/slow-test.ts";

async function probe(name: "short" | "lost" | "passed"): Promise<unknown> {
  const script = join(import.meta.dirname, "crowd-probe.ts");
  const { stdout } = await promisify(execFile)("unshare", [
    "--net",
    process.execPath,
    script,
    name,
  ]);
  return JSON.parse(stdout);
}

test("without TCP timestamps, short connections don't use up the proxy's ports", async () => {
  expect(await probe("short")).toEqual({ failed: 0 });
});

test("a remote client stays remote if it is passed to a proxy on loopback", async () => {
  const remote = expect.stringMatching(/^192\.0\.2\./);
  expect(await probe("passed")).toEqual({ remote, local: "127.0.0.1" });
});

slowTest(
  "the master learns of a lost client, and an idle one survives a break of 20 s",
  async () => {
    expect(await probe("lost")).toEqual({ brief: "again", isLostNoticed: true });
  },
);
