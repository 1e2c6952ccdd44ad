import { once } from "node:events";
import { connect } from "node:net";
import type { KubeApi } from "../kube-api.ts";

/** How long `kubectl port-forward` may take to start. */
const START_MS = 15_000;
/** How long a forwarded connection must last to show that the pod has accepted it. */
const ACCEPTED_MS = 1500;

/**
 * Finds out whether a pod accepts connections to a port on its loopback address, where the sidecar
 * will look for the master. `kubectl port-forward` connects there too, and needs nothing in the
 * pod's image. Returns undefined if the port can't be forwarded, for example without permission.
 */
export async function listensOnLoopback(
  api: KubeApi,
  pod: string,
  port: number,
): Promise<boolean | undefined> {
  const args = ["port-forward", `pod/${pod}`, `:${port}`, "--address=127.0.0.1"];
  const child = api.spawn(args, ["ignore", "pipe", "pipe"]);
  let errors = "";
  child.stderr?.on("data", (text) => {
    errors += String(text);
  });
  const exited = once(child, "close").then(() => undefined);

  try {
    const started = child.stdout === null ? exited : once(child.stdout, "data");
    const output = await Promise.race([started, exited, after(START_MS)]);
    const localPort = /127\.0\.0\.1:(\d+)/.exec(String(output))?.[1];
    if (localPort === undefined) return undefined;

    // kubectl reports the outcome, so the socket's own errors don't matter.
    const socket = connect(Number(localPort), "127.0.0.1").on("error", () => undefined);
    await Promise.race([exited, after(ACCEPTED_MS)]);
    socket.destroy();
    if (errors.includes("connection refused")) return false;
    return errors === "" ? true : undefined;
  } finally {
    if (child.pid !== undefined) child.kill();
  }
}

/** Resolves after `ms`, without keeping the process alive. */
async function after(ms: number): Promise<undefined> {
  await once(AbortSignal.timeout(ms), "abort");
  return undefined;
}
