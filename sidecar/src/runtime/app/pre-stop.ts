import type { Logger } from "../../base/logger.ts";
import type { ReplyProxy } from "../durability/reply-proxy.ts";
import type { ServedMember } from "../http/served-member.ts";
import type { PodWatch } from "../pod/pod-watch.ts";

interface PreStopDeps {
  readonly proxies: readonly Pick<ReplyProxy, "isListening" | "quiesce">[];
  readonly watch: Pick<PodWatch, "terminating">;
  readonly logger: Logger;
}

/**
 * When the primary's pod is deleted, the kubelet stops the master first, and the sidecar only
 * afterwards. So the kubelet calls this first: no more requests are passed on, and the master
 * writes what it has answered. Any pod can make this call, so it has no effect until the watch
 * shows that this pod was deleted.
 */
export function makePreStop({
  proxies,
  watch,
  logger,
}: PreStopDeps): NonNullable<ServedMember["preStop"]> {
  let quiet: Promise<unknown> | undefined;
  return async (signal) => {
    if (!proxies.some(({ isListening }) => isListening)) return;
    await watch.terminating(signal);
    if (quiet === undefined) {
      logger.info({}, "This pod was deleted: passing no more requests on to the master");
      quiet = Promise.all(proxies.map((proxy) => proxy.quiesce()));
    }
    await quiet;
  };
}
