import type { Logger } from "../../../base/logger.ts";
import type { Problems } from "../../../base/problems.ts";
import type { CachedBarrier } from "../../../member/cached-barrier.ts";
import type { LoadedConfig } from "../../config/load-config.ts";
import { DirectConnections } from "../../durability/direct-connections.ts";
import { MasterExposure } from "../../durability/master-exposure.ts";
import type { MasterInspectorDeps } from "../../durability/master-inspector.ts";
import { checkReplyProgram, REPLY_PROGRAM } from "../../durability/native-replies.ts";
import { ReplyEvidence } from "../../durability/reply-evidence.ts";
import { ReplyProxy } from "../../durability/reply-proxy.ts";
import { UnproxiedListeners } from "../../durability/unproxied-listeners.ts";
import { lockHolders } from "../../proc/lock-holders.ts";
import { groupOf, livingMembers } from "../../proc/processes.ts";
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
 * bypass them, one of the master's replies, and on a machine one of where the master listens.
 */
export function makeProxies(run: ProxiesDeps): readonly ReplyProxy[] {
  const { config, system, logger, problems, served, files } = run;
  if (config.proxy.length === 0) return [];
  checkReplyProgram(REPLY_PROGRAM);
  const direct = watchDirectConnections(run);
  // In a pod the master may listen on all addresses, because the kubelet probes it there.
  const isInPod = run.master.container !== undefined;
  const exposure = isInPod ? undefined : watchExposure(run);

  // The role is not enough, because it stays `Primary` while the master restarts in place.
  const isServing = (): boolean =>
    files.isServing() && served.member.status.masterStart?.elapsedMs === undefined;
  const hasHealthCheck = healthCheckOf(config).type !== "None";
  const replies = new ReplyEvidence({ ...files, isServing, hasHealthCheck });
  served.replies = replies;
  served.board.onRole(() => replies.serving.notify());
  run.inBackground((signal) => replies.run({ ...system, logger, problems: served.checks }, signal));

  const barrier = async (signal: AbortSignal): Promise<CachedBarrier> => {
    const { member } = served;
    await member.barrier(signal, "Reply");
    return member.cachedBarrier();
  };
  return config.proxy.map(
    (each) =>
      new ReplyProxy(each, {
        ...system,
        logger,
        problems,
        barrier,
        program: REPLY_PROGRAM,
        exposure,
        // On a machine, a load balancer may take an open port for the sign of the primary.
        servesStandby: isInPod && config.gate === "RoleAware",
        // A pod that has only IPv6 can't connect a remote client to 127.0.0.1. On a machine, the
        // same port of ::1 could belong to another program.
        fallbackHosts: isInPod && each.master.host === "127.0.0.1" ? ["::1"] : [],
        onConnection: (port, isOpen) => {
          direct.recordOwnConnection(port, each.master.port, isOpen);
          if (isOpen) replies.recordClient();
        },
      }),
  );
}

/** Starts the watches of where the master listens, and returns the one of its proxied ports. */
function watchExposure(run: ProxiesDeps): MasterExposure {
  const { config, system, logger, problems, served, inBackground } = run;
  // The process that listens may not be the one that has the database open, so take its whole group.
  const masterPids = (): number[] => {
    const groups = lockHolders(lockDirectoriesOf(config)()).flatMap(
      ({ pid }) => groupOf(pid) ?? [],
    );
    return [...new Set(groups)].flatMap((group) => livingMembers(group));
  };
  const exposure = new MasterExposure({
    clock: system.clock,
    logger,
    problems,
    proxies: config.proxy,
    masterPids,
    isServing: () => served.board.state.writable,
  });
  served.exposure = exposure;
  inBackground((signal) => exposure.run(signal));

  const unproxied = new UnproxiedListeners(config.proxy, masterPids);
  served.unproxied = unproxied;
  inBackground((signal) => unproxied.run({ ...system, logger, problems: served.checks }, signal));
  return exposure;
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
