import { eventually } from "../tools/wait.ts";
import type { MetaCluster } from "./meta-cluster.ts";

/** Everything that the status of the resource has said while `body` ran. */
export async function statusesDuring(
  meta: MetaCluster,
  body: () => Promise<unknown>,
): Promise<string> {
  const seen = new Set<string>();
  const state = { isOver: false };
  const done = body().finally(() => (state.isOver = true));
  const look = async (): Promise<boolean> => {
    seen.add(JSON.stringify((await meta.get())["status"]));
    return state.isOver;
  };
  await Promise.all([done, eventually("the step ends", look, { timeoutMs: 300_000 })]);
  return [...seen].join("\n");
}
