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
  readonly member: Pick<Member, "roles" | "stopwatch" | "lateAnswerMs">;
  readonly gate: Gate;
  readonly clock: Clock;
  readonly master: Pick<Master, "usage">;
}

/** The probes of the master's container. */
export function makeProbes(
  config: LoadedConfig["config"],
  { member, gate, clock, master }: ProbesDeps,
): MasterProbes {
  const { probes, health } = config;
  return new MasterProbes({
    clock,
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
  "master" | "pod" | "watch" | "gate" | "openDatabases" | "clock" | "logger" | "problems"
> {
  readonly served: Pick<RunningMember, "member" | "probes">;
}

export function makeServingCheck(
  { proxy, health }: LoadedConfig["config"],
  { served, ...deps }: ServingDeps,
): ServingCheck {
  const proxied = proxy.map(({ master }) => master.port);
  return new ServingCheck({
    ...deps,
    member: served.member,
    startupTimeoutMs: health.startupTimeout,
    sockets: () => readSockets(proxied),
    probeFailure: async (host, signal) => await served.probes?.failure(host, signal),
  });
}

/** Answers the master's process and exec probes, which ask before they start (native/). */
export function makeHoldServer(
  hold: ProcessHold | undefined,
  probes: MasterProbes,
  { directory, logger }: { readonly directory: string; readonly logger: Logger },
): LibraryServer {
  return new LibraryServer(`${directory}/hold.sock`, {
    logger,
    // Each answer reads the table of processes.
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

/** Answers `hold` before a probe's command starts, while it is `late`, and once it has `passed`. */
function answerExecProbe(probes: MasterProbes, type: ProbeType, event: string | undefined): Answer {
  if (!probes.mayFail(type)) return "ExitWithSuccess";
  const command = probes.command(type);
  if (event === "late") return command.isExcused ? "ExitWithSuccess" : "Continue";
  if (event === "passed") command.recordSuccess();
  else command.recordStart();
  return "Continue";
}
