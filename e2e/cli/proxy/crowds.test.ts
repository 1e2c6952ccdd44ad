/** Clients that come in crowds or vanish. Each case runs in a network namespace of its own. */
import { execFile } from "node:child_process";
import { join } from "node:path";
import { promisify } from "node:util";
import { expect, test } from "@jest/globals";
import { slowTest } from "../../tools/slow-test.ts";

async function probe(name: "short" | "lost"): Promise<unknown> {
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

slowTest(
  "the master learns of a lost client, and an idle one survives a break of 20 s",
  async () => {
    expect(await probe("lost")).toEqual({ brief: "again", isLostNoticed: true });
  },
);
