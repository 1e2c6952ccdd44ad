import { withDeadline } from "../../../base/concurrency/deadline.ts";
import { messageOf } from "../../../base/errors.ts";
import type { HealthCheck } from "../../../member/health.ts";
import { layoutOf } from "../../../runtime/app/layer-config.ts";
import { checkOfProbe, healthProbe } from "../../../runtime/master/health-probes.ts";
import { findLastingError, inspectCopy } from "../../trial/copy-databases.ts";
import { LOADED_PATH } from "../../trial/stub-sidecar.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes } from "../exit-codes.ts";

/**
 * How long to wait for the master to open a database. The kubelet doesn't wait for a master without
 * probes, and some masters open a database only on demand.
 */
const OPEN_SECONDS = 30;
const PROBE_EVERY_MS = 1000;
const PROBE_MS_MAX = 10_000;

/**
 * Checks in the pod of a drill that the running master uses the restored databases, and returns the
 * exit code. Throws `DatabaseIgnored` if the master serves a new database instead. It only prints a
 * note if the master opens no database within 30 s.
 *
 * It first waits for the probes in the setting `probes`, which the kubelet can't send to an
 * isolated pod. It also waits while the master tells the stub at METAMASTER_URL that it is loading
 * its state. The Job's deadline limits both waits.
 */
export async function drillDatabasesCommand(context: CommandContext): Promise<number> {
  const { system, signal, console } = context;
  const { config } = await context.config();
  const layout = layoutOf(config);
  // Like the kubelet, it connects to the pod's address, which the operator passes.
  const host = process.env["POD_IP"] ?? "127.0.0.1";
  for (const { port, ...probe } of config.probes) {
    if (port === undefined) continue;
    await untilPasses(context, checkOfProbe({ ...probe, port }, host), "the master's probe");
  }

  for (let seconds = 0; !(await inspectCopy(system, layout)).hasOpenedAny; seconds++) {
    if (seconds >= OPEN_SECONDS) {
      console.note(
        "The master has opened no database yet. Let the drill's check read a known row.",
      );
      return exitCodes.ok.code;
    }
    await system.clock.sleep(1000, signal);
  }

  const stub = process.env["METAMASTER_URL"];
  if (stub !== undefined) {
    const check = { type: "Http", url: `${stub}${LOADED_PATH}` } as const;
    await untilPasses(context, check, "the check that the master has loaded its state");
  }

  const error = await findLastingError(system, layout);
  if (error !== undefined) throw error;
  return exitCodes.ok.code;
}

/** Repeats a check until it passes, and prints each new failure. `what` names the check. */
async function untilPasses(
  { system: { clock }, signal, console }: CommandContext,
  check: HealthCheck,
  what: string,
): Promise<void> {
  const runProbe = healthProbe(check, { env: {}, cwd: undefined });
  const deadline = { clock, signal, ms: PROBE_MS_MAX, what: "the probe" };

  for (let printed = ""; ; await clock.sleep(PROBE_EVERY_MS, signal)) {
    const { ok, reason } = await withDeadline(deadline, (inner) => runProbe(inner)).catch(
      (error: unknown) => ({ ok: false, reason: messageOf(error) }),
    );
    if (ok) return;
    if (reason !== printed) console.note(`Waiting for ${what}, which fails: ${reason}`);
    printed = reason;
  }
}
