import type { Clock } from "../../base/clock.ts";
import { LibraryServer, type Answer } from "../durability/library-server.ts";
import type { LoadedConfig } from "../config/load-config.ts";
import { healthProbe } from "../master/health-probes.ts";
import type { Master } from "../../member/master.ts";
import type { Member } from "../../member/member.ts";
import type { Gate } from "../pod/gate.ts";
import { MasterProbes, probeTypes, type ProbeType } from "../pod/master-probes.ts";
import type { ProcessHold } from "../pod/process-hold.ts";
import type { Logger } from "../../base/logger.ts";
import { readSockets } from "../pod/pod-sockets.ts";
import { ServingCheck, type ServingCheckDeps } from "../pod/serving-check.ts";
import type { RunningMember } from "./running-member.ts";

interface ProbesDeps {
  readonly member: Pick<Member, "roles" | "masterClock" | "stopwatch" | "lateAnswerMs">;
  readonly gate: Gate;
  readonly clock: Clock;
  readonly master: Pick<Master, "usage">;
}

/**
 * Creates the object that answers the kubelet's startup, liveness and readiness probes of the
 * master's container.
 */
export function makeProbes(
  config: LoadedConfig["config"],
  { member, gate, clock, master }: ProbesDeps,
): MasterProbes {
  const { probes, health } = config;
  return new MasterProbes({
    clock,
    masterClock: member.masterClock,
    probes,
    isProcessHeld: config.gate === "HoldProcess",
    startCount: () => gate.openings,
    lateAnswerMs: () => member.lateAnswerMs,
    stopwatch: () => member.stopwatch(),
    timeoutMs: health.timeout,
    // While the master restarts in place, the role stays `Primary` and only the gate closes.
    isServing: () => member.roles.state.role === "Primary" && gate.isOpen,
    startupTimeoutMs: health.startupTimeout,
    usage: () => master.usage(),
    probeOf: (check) => healthProbe(check, { env: process.env, cwd: process.cwd() }),
  });
}

interface ServingDeps extends Pick<
  ServingCheckDeps,
  "master" | "pod" | "watch" | "gate" | "logger" | "problems"
> {
  readonly served: Pick<RunningMember, "member" | "probes">;
}

/**
 * Creates the check of whether the master in a pod actually serves its clients. The caller runs it.
 */
export function makeServingCheck(
  { proxy, health }: LoadedConfig["config"],
  { served, ...deps }: ServingDeps,
): ServingCheck {
  const proxied = proxy.map(({ master }) => master.port);
  return new ServingCheck({
    ...deps,
    clock: served.member.masterClock,
    member: served.member,
    startupTimeoutMs: health.startupTimeout,
    sockets: () => readSockets(proxied),
    probeFailure: async (host, signal) => await served.probes?.findFailure(host, signal),
  });
}

/**
 * Creates the server for the socket `hold.sock` in `directory`, which doesn't listen yet. The
 * master's process and the commands of exec probes ask there before they start (see native/). The
 * master's process gets its answer only when `hold` lets it run.
 */
export function makeHoldServer(
  hold: ProcessHold | undefined,
  probes: MasterProbes,
  { directory, logger }: { readonly directory: string; readonly logger: Logger },
): LibraryServer {
  return new LibraryServer(`${directory}/hold.sock`, {
    logger,
    // The limit is low because each answer reads the process table.
    connectionsMax: 64,
    answer: async (question, signal) => {
      const [subject, event] = question.split(" ");
      const probe = probeTypes.find((type) => type === subject);
      if (probe !== undefined) return answerExecProbe(probes, probe, event);
      await hold?.wait(Number(question), signal);
      return "Continue";
    },
  });
}

/**
 * Tells the program `hold`, which wraps an exec probe's command, whether to continue or to report
 * success at once. Records the command's start or success, unless the probe may not fail at
 * present.
 *
 * `event` is undefined before the command starts, `late` while it is slow, and `passed` once it has
 * succeeded.
 */
function answerExecProbe(probes: MasterProbes, type: ProbeType, event: string | undefined): Answer {
  if (!probes.decideIfMayFail(type)) return "ExitWithSuccess";
  const command = probes.command(type);
  if (event === "late") return command.isExcused ? "ExitWithSuccess" : "Continue";
  if (event === "passed") command.recordSuccess();
  else command.recordStart();
  return "Continue";
}
