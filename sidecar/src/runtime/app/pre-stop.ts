import type { Logger } from "../../base/logger.ts";
import type { ReplyProxy } from "../durability/reply-proxy.ts";
import type { ServedMember } from "../http/served-member.ts";
import type { PodWatch } from "../pod/pod-watch.ts";

interface PreStopDeps {
  readonly proxies: readonly Pick<ReplyProxy, "isListening" | "quiesce">[];
  readonly watch: Pick<PodWatch, "untilTerminating">;
  readonly logger: Logger;
}

/**
 * Returns the handler for the preStop hook of the master's container. The handler makes the proxies
 * stop forwarding requests, and gives the master time to write what it has answered. This needs a
 * hook because the kubelet stops the master first, and the sidecar only afterwards.
 *
 * Any pod can call the hook's endpoint, so the handler waits until the watch shows that this pod
 * was deleted. It does nothing if no proxy is listening.
 */
export function makePreStop({
  proxies,
  watch,
  logger,
}: PreStopDeps): NonNullable<ServedMember["preStop"]> {
  let quiet: Promise<unknown> | undefined;
  return async (signal) => {
    if (!proxies.some(({ isListening }) => isListening)) return;
    await watch.untilTerminating(signal);
    if (quiet === undefined) {
      logger.info({}, "This pod was deleted: passing no more requests on to the master");
      quiet = Promise.all(proxies.map((proxy) => proxy.quiesce()));
    }
    await quiet;
  };
}
