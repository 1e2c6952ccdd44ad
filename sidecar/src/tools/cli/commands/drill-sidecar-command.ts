import { once } from "node:events";
import { StubSidecar } from "../../trial/stub-sidecar.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes } from "../exit-codes.ts";

/**
 * Stands in for the sidecar in the pod of a drill, at the port of `http.address`, until the process
 * gets a signal. Returns the exit code.
 */
export async function drillSidecarCommand(context: CommandContext): Promise<number> {
  const { config } = await context.config();
  const sidecar = new StubSidecar(config.member);
  await sidecar.listen(config.http.address.port);
  if (!context.signal.aborted) await once(context.signal, "abort");
  sidecar.close();
  return exitCodes.ok.code;
}
