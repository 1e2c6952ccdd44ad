import { messageOf } from "../../../base/errors.ts";
import { BucketUnsafe, probeBucket, type ProbeReport } from "../../../bucket/probe.ts";
import { readIdentity } from "../../../log/cluster-identity.ts";
import { openStore, type Store } from "../../../runtime/app/store.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes } from "../exit-codes.ts";

/**
 * Runs `metamaster probe`: writes test objects to check that the bucket is safe to use, and prints
 * the result of each step. If it is not safe, throws `BucketUnsafe` after printing. It also says if
 * the prefix is in use, which is no error, because people probe the bucket of their own cluster.
 */
export async function probeCommand(context: CommandContext): Promise<number> {
  const { config } = await context.config();
  const store = await openStore(config, context.system, context.logger);
  try {
    const report = await probeBucket(
      store.once,
      { ...context.system, onRetry: store.onRetry },
      context.signal,
    );
    const holds = await readOccupant(context, store);
    context.console.result({ ...report, holds }, () => reportText(report, holds));
    return exitCodes.ok.code;
  } catch (error) {
    if (error instanceof BucketUnsafe) {
      const { report } = error;
      context.console.result(report, () => reportText(report));
    }
    throw error;
  } finally {
    await store.once.close();
  }
}

/** The cluster that already uses a prefix, for its log or for its backups. */
interface Occupant {
  readonly cluster: string;
  readonly kind: "Cluster" | "Backups";
}

/**
 * Returns the cluster that uses the prefix, or undefined if there is none. If its `cluster.json`
 * can't be read, for example without the encryption key, this only prints a warning.
 */
async function readOccupant(
  { logger, signal }: CommandContext,
  store: Store,
): Promise<Occupant | undefined> {
  try {
    const found = await readIdentity(store.retrying, signal);
    if (found === undefined) return undefined;
    return { cluster: found.name, kind: found.hasBackups === true ? "Backups" : "Cluster" };
  } catch (error) {
    signal.throwIfAborted();
    logger.warn({}, `The prefix may already hold a cluster: ${messageOf(error)}`);
    return undefined;
  }
}

/**
 * Formats a line for each step of the probe, and a last one that says whether the bucket is safe.
 */
function reportText({ url, safe, steps }: ProbeReport, holds?: Occupant): string {
  const lines = steps.map(({ name, ok, saw, durationMs }) => {
    const outcome = ok ? "ok  " : "FAIL";
    return `${outcome} ${name}: ${saw} (${Math.round(durationMs)} ms)`;
  });
  return [...lines, safe ? safeText(url, holds) : `${url} is NOT safe to use`].join("\n");
}

/** Formats the last line for a safe bucket, which says for whom the prefix is usable. */
function safeText(url: string, holds: Occupant | undefined): string {
  if (holds === undefined) return `${url} is safe to use`;
  const what = holds.kind === "Backups" ? "the backups of the cluster" : "the cluster";
  return `The store is safe to use, but ${url} already holds ${what} ${holds.cluster}. A new cluster needs another prefix.`;
}
