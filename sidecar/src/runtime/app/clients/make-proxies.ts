import type { Logger } from "../../../base/logger.ts";
import type { Problems } from "../../../base/problems.ts";
import type { LoadedConfig } from "../../config/load-config.ts";
import { DirectConnections } from "../../durability/direct-connections.ts";
import { MasterListeners, type ProxyTarget } from "../../durability/listeners/master-listeners.ts";
import type { MasterInspectorDeps } from "../../durability/master-inspector.ts";
import { checkReplyProgram, REPLY_PROGRAM } from "../../durability/native-replies.ts";
import { ReplyEvidence } from "../../durability/reply-evidence.ts";
import { ReplyProxy, type ReplyProxyDeps } from "../../durability/reply-proxy.ts";
import { lockHolders } from "../../proc/lock-holders.ts";
import { healthCheckOf, lockDirectoriesOf } from "../layer-config.ts";
import type { MasterMaker } from "../make-master.ts";
import type { RunningMember } from "../running-member.ts";
import type { System } from "../system.ts";

interface ProxiesDeps {
  readonly config: LoadedConfig["config"];
  readonly master: MasterMaker;
  readonly system: System;
  readonly logger: Logger;
  readonly problems: Problems;
  readonly served: RunningMember;
  /** Where the master's files are, and whether this member is primary. */
  readonly files: MasterInspectorDeps;
  /** Starts a task whose signal aborts when the member has stopped. */
  readonly inBackground: (task: (signal: AbortSignal) => Promise<void>) => void;
}

/**
 * Creates one proxy for each item of the setting `proxy`, for the caller to run. If there are any,
 * it also starts the background checks of whether they protect the writes: one for clients that
 * bypass them, one of the master's replies, and one of its listeners.
 */
export function makeProxies(run: ProxiesDeps): readonly ReplyProxy[] {
  const { config, system, logger, problems, served, files } = run;
  if (config.proxy.length === 0) return [];
  checkReplyProgram(REPLY_PROGRAM);
  const direct = watchDirectConnections(run);
  const isInPod = run.master.container !== undefined;
  // On a machine, a load balancer may take an open port for the sign of the primary.
  const servesStandby = isInPod && config.gate === "RoleAware";
  const targets = config.proxy.map((each) => ({
    ...each,
    // A pod that has only IPv6 can't connect a remote client to 127.0.0.1.
    fallbackHosts: isInPod && each.master.host === "127.0.0.1" ? ["::1"] : [],
  }));
  const listeners = watchListeners(run, targets, servesStandby);

  // The role is not enough, because it stays `Primary` while the master restarts in place.
  const isServing = (): boolean =>
    files.isServing() && served.member.status.masterStart?.elapsedMs === undefined;
  const hasHealthCheck = healthCheckOf(config).type !== "None";
  const replies = new ReplyEvidence({ ...files, isServing, hasHealthCheck });
  served.replies = replies;
  served.board.onRole(() => replies.serving.notify());
  run.inBackground((signal) => replies.run({ ...system, logger, problems: served.checks }, signal));

  const barrier: ReplyProxyDeps["barrier"] = (signal, proxy) => {
    const { member } = served;
    const resolvers = {
      resolve: () => proxy.resolve(member.cachedBarrier()),
      reject: (error: unknown) => proxy.reject(error),
    };
    try {
      member.requestBarrier({ caller: "Reply", signal, resolvers });
    } catch (error) {
      proxy.reject(error);
    }
  };
  return targets.map(
    (each) =>
      new ReplyProxy(each, {
        ...system,
        logger,
        problems,
        barrier,
        program: REPLY_PROGRAM,
        listeners,
        servesStandby,
        fallbackHosts: each.fallbackHosts,
        onConnection: (port, isOpen) => {
          direct.recordOwnConnection(port, each.master.port, isOpen);
          if (isOpen) replies.recordClient();
        },
      }),
  );
}

/** Starts the watch of the master's listeners, and returns it. */
function watchListeners(
  { config, master, system, problems, served, inBackground }: ProxiesDeps,
  targets: readonly ProxyTarget[],
  servesStandby: boolean,
): MasterListeners {
  const listeners = new MasterListeners({
    clock: system.clock,
    problems,
    targets,
    unproxied: master.container === undefined ? config.unproxied : undefined,
    isRoleAware: config.gate === "RoleAware",
    masterPids: () => master.pids(),
    isServing: () => {
      const { role, writable } = served.board.state;
      return writable || (servesStandby && role === "Standby");
    },
  });
  served.listeners = listeners;
  inBackground((signal) => listeners.run(signal));
  return listeners;
}

/**
 * Starts a background watch for clients that bypass the proxy and connect directly to the master.
 * Makes its findings available to the status, and returns the watch.
 */
function watchDirectConnections(run: ProxiesDeps): DirectConnections {
  const { config, system, logger, served, inBackground } = run;
  // With `HoldProcess` this process runs the probes that have a port.
  const kubeletProbes = run.master.container !== undefined && config.gate !== "HoldProcess";
  const hasCommand =
    config.health.exec !== undefined || config.probes.some(({ port }) => port === undefined);
  const direct = new DirectConnections({
    clock: system.clock,
    masters: config.proxy.map(({ master }) => master),
    probes: { isLocal: kubeletProbes || hasCommand, isRemote: kubeletProbes },
    masterPids: () => lockHolders(lockDirectoriesOf(config)()).map(({ pid }) => pid),
    isServing: () => served.board.state.writable,
    durableLagMs: () => 1000 * (served.member.status.ship?.durableLagSeconds ?? 0),
  });
  served.direct = direct;
  inBackground((signal) => direct.run({ ...system, logger, problems: served.checks }, signal));
  return direct;
}
