import { PRE_STOP_SWITCHOVER_SECONDS } from "../../../../../api/src/start-inputs.ts";
import type { Clock } from "../../../base/clock.ts";
import { withDeadline } from "../../../base/concurrency/deadline.ts";
import { hasCode, messageOf } from "../../../base/errors.ts";
import type { Member } from "../../../member/member.ts";
import { isRefusedForInputs } from "../../../member/switchover/switchover-answers.ts";
import type { StartInputs } from "../../inputs/start-inputs.ts";
import type { Logger } from "../../../base/logger.ts";
import type { ReplyProxy } from "../../durability/reply-proxy.ts";
import type { ClientHandover } from "./client-handover.ts";
import type { ServedMember } from "../../http/served-member.ts";
import type { PodWatch } from "../../pod/pod-watch.ts";

const RETRY_MS = 200;
/** Kubernetes reports a deletion to the sidecar and to the kubelet at the same time. */
const DELETION_MS_MAX = 500;

interface PreStopDeps {
  readonly proxies: readonly Pick<ReplyProxy, "isListening">[];
  readonly clients: Pick<ClientHandover, "begin">;
  readonly watch: Pick<PodWatch, "untilTerminating">;
  readonly member: Pick<Member, "hasStandby" | "switchover">;
  readonly inputs: Pick<StartInputs, "isEmpty">;
  readonly clock: Clock;
  readonly logger: Logger;
}

/**
 * Returns the handler for the preStop hook of the master's container. The handler makes the proxies
 * close their connections, and gives the master time to write what it has answered. This needs a
 * hook because the kubelet stops the master first, and the sidecar only afterwards.
 *
 * Any pod can call the hook's endpoint, so the handler waits until the watch shows that this pod
 * was deleted. It does nothing if no proxy is listening.
 */
export function makePreStop(deps: PreStopDeps): NonNullable<ServedMember["preStop"]> {
  const { proxies, clients, watch, member, inputs, logger } = deps;
  const isServing = (): boolean => proxies.some(({ isListening }) => isListening);
  const prepare = async (): Promise<void> => {
    if (!inputs.isEmpty && member.hasStandby) await switchOverFirst(deps);
    if (!isServing()) return;
    logger.info({}, "This pod was deleted: passing no more requests on to the master");
    await clients.begin({ isFailure: false, isHung: false });
  };

  let prepared: Promise<void> | undefined;
  return async (signal) => {
    if (!isServing()) return;
    const limit = { clock: deps.clock, ms: DELETION_MS_MAX, signal, what: "the pod's deletion" };
    await withDeadline(limit, (inner) => watch.untilTerminating(inner));
    prepared ??= prepare();
    await prepared;
  };
}

/**
 * Tries a switchover, because only its question makes the standbys check their start inputs while
 * this master still serves. Repeats it while they replace their pods. Never rejects.
 */
async function switchOverFirst({ member, clock, logger }: PreStopDeps): Promise<void> {
  const switchOver = async (signal: AbortSignal): Promise<void> => {
    for (let areReplacing = false; ;) {
      try {
        await member.switchover({}, signal);
        return;
      } catch (error) {
        areReplacing ||= isRefusedForInputs(error);
        if (!areReplacing || !hasCode(error, "SwitchoverRefused")) throw error;
        await clock.sleep(RETRY_MS, signal);
      }
    }
  };
  await withDeadline(
    { clock, ms: 1000 * PRE_STOP_SWITCHOVER_SECONDS, what: "the switchover" },
    switchOver,
  ).catch((error: unknown) => {
    logger.debug({ err: error }, `Stopping without a complete switchover: ${messageOf(error)}`);
  });
}
