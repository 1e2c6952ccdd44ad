import { once } from "node:events";
import { expect } from "@jest/globals";
import { proxyPortAt } from "../../crds/src/index.ts";
import type { MembersView } from "../../sidecar/src/tools/ui/ui-types.ts";
import type { Cluster } from "../cluster/cluster.ts";
import type { KubectlPlugin } from "../cluster/kubectl-plugin.ts";
import { eventually } from "../tools/wait.ts";
import { UiProcess } from "../ui/ui-process.ts";

interface PageState {
  readonly members?: { readonly value?: MembersView };
  readonly log: { readonly isLive: boolean; readonly writes: number };
}

const COUNT_COMMANDS = `
  const { readdirSync, readFileSync } = require("node:fs");
  const isCommand = (pid) => {
    try {
      return readFileSync("/proc/" + pid + "/cmdline", "utf8").includes("\\0--attached\\0");
    } catch {
      return false;
    }
  };
  console.log(readdirSync("/proc").filter(isCommand).length);`;

/** Checks `changes` and `ui` on the quick start's cluster `meta`, which has had no writes. */
export async function checkHistoryCommands(
  cluster: Cluster,
  plugin: KubectlPlugin,
  primary: string,
): Promise<void> {
  const inPod = (pod: string, program: string): Promise<string> =>
    cluster.kubectl(["exec", pod, "-c", "metamaster", "--", "/bin/node", "-e", program]);
  const write = (method: string): Promise<string> =>
    inPod(primary, `fetch("http://127.0.0.1:${proxyPortAt(0)}/kv/row", { method: "${method}" })`);
  // Each command takes the first standby that answers in time.
  const standbys = [0, 1, 2, 3, 4].map((each) => `meta-${each}`).filter((pod) => pod !== primary);
  const commands = async (): Promise<number> => {
    let count = 0;
    for (const pod of standbys) count += Number(await inPod(pod, COUNT_COMMANDS));
    return count;
  };

  await write("PUT");
  const ui = new UiProcess(plugin.start("ui", "meta"));
  const follower = plugin.start("changes", "meta", "--follow");
  const closed = once(follower, "close");
  try {
    // Like `| head -1`.
    expect(String(await Promise.race([once(follower.stdout, "data"), closed]))).toMatch(
      / put +row/,
    );
    follower.stdout.destroy();
    await eventually("both commands run in a standby's pod", async () => (await commands()) === 2);
    await write("DELETE");
    expect(await closed).toEqual([0, null]);

    const found = await plugin.run(
      "changes",
      "meta",
      "--since",
      "2h",
      "--key",
      "row",
      "--op=delete",
    );
    expect(found).toMatchObject({ code: 0, out: expect.stringMatching(/^\d+ .* delete +row\n$/) });
    const rows = await eventually("the page is live", async () => {
      const { log, members } = await ui.get<PageState>("/api/state");
      const isSilent = members?.value?.rows.some(({ role }) => role === "Unknown");
      return log.isLive && log.writes === 2 && !isSilent && members?.value?.rows;
    });
    expect(rows.find(({ role }) => role === "Primary")).toMatchObject({ name: primary });
    const restore = `kubectl metamaster restore meta --in-place --slot ${Number.parseInt(found.out) - 1} -n default`;
    expect(await ui.get(`/api/deletion?from=0&to=${Date.now()}`)).toMatchObject({
      steps: [{ keys: [{ text: "row" }], restore }],
    });
  } finally {
    follower.kill();
    await ui.end();
  }
  // Without a heartbeat they would end after a minute anyway.
  await eventually("no command is left", async () => (await commands()) === 0, {
    timeoutMs: 45_000,
  });
}
