import { messageWithHint } from "../../../base/errors.ts";
import { hostNames } from "../../../base/system/host-names.ts";
import { inspectCopy } from "../../../replica/disk/database/substitute-in-copy.ts";
import { databaseIgnored } from "../../../replica/disk/database/substitute-rule.ts";
import { layoutOf } from "../../../runtime/app/layer-config.ts";
import { findLastingSubstitute } from "../../trial/lasting-substitute.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes } from "../exit-codes.ts";

/**
 * How long to wait for the master to open a database. The kubelet doesn't wait for a master without
 * probes, and some masters open a database only on demand.
 */
const OPEN_SECONDS = 30;

/**
 * Checks in the pod of a drill that the running master uses the restored databases, and returns the
 * exit code. Throws `DatabaseIgnored` if the master serves a new database instead. It only prints a
 * note if that is unclear, or if the master opens no database within 30 s.
 */
export async function drillDatabasesCommand(context: CommandContext): Promise<number> {
  const { system, signal, console } = context;
  const layout = layoutOf((await context.config()).config);
  const ownNames = hostNames();

  for (let seconds = 0; !(await inspectCopy(system, layout, ownNames)).hasOpenedAny; seconds++) {
    if (seconds >= OPEN_SECONDS) {
      console.note(
        "The master has opened no database yet. Let the drill's check read a known row.",
      );
      return exitCodes.ok.code;
    }
    await system.clock.sleep(1000, signal);
  }

  const substitute = await findLastingSubstitute(system, layout, ownNames);
  if (substitute === undefined) return exitCodes.ok.code;
  const error = databaseIgnored(layout.dataDirectory, substitute);
  if (substitute.evidence !== "Unclear") throw error;
  console.note(messageWithHint(error));
  return exitCodes.ok.code;
}
