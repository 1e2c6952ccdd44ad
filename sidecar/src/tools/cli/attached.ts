import type { EventEmitter } from "node:events";
import type { Clock } from "../../base/clock.ts";
import { MetaMasterError } from "../../base/errors.ts";

/**
 * The kubectl plugin runs commands in a member's container as `metamaster --attached COMMAND`.
 * Kubernetes doesn't end such a process when its caller is gone, and kills the whole container when
 * it runs out of memory. So the command ends itself in both cases.
 */
export const ATTACHED = "--attached";
/** The caller writes to standard input this often, because a lost connection closes nothing. */
export const HEARTBEAT_MS = 5000;

const CHECK_MS = 100;
/** Counted in checks, because time passes without them while a slow reader blocks the output. */
const SILENT_CHECKS_MAX = 60_000 / CHECK_MS;
const MIB = 1024 * 1024;
/** Stays free for the member. */
const RESERVE_BYTES = 64 * MIB;
/** A command that decodes the log may take this much between two checks. */
const DECODING_BYTES = 128 * MIB;
const DECODING_COMMANDS: ReadonlySet<string | undefined> = new Set(["changes", "ui"]);

export interface AttachedDeps {
  readonly clock: Pick<Clock, "after">;
  readonly input: EventEmitter;
  readonly freeBytes: () => number;
  /** Must end the process at once. */
  readonly end: (error: MetaMasterError) => void;
}

/**
 * Ends a command that runs in a member's container when its caller is gone, or when the container's
 * memory runs low. The caller counts as gone once the input ends or stays silent.
 */
export function watchAttached(command: string | undefined, deps: AttachedDeps): void {
  const { clock, input, freeBytes, end } = deps;
  let silentChecks = 0;
  const gone = (): void => end(new MetaMasterError("Interrupted", "The caller is gone."));
  input
    .on("data", () => (silentChecks = 0))
    .once("end", gone)
    .once("error", gone);
  check(RESERVE_BYTES + (DECODING_COMMANDS.has(command) ? DECODING_BYTES : 0));

  function check(neededBytes: number): void {
    const free = freeBytes();
    if (free < neededBytes) end(memoryLow(free, neededBytes));
    else if (++silentChecks > SILENT_CHECKS_MAX) gone();
    else clock.after(CHECK_MS, () => check(RESERVE_BYTES));
  }
}

function memoryLow(freeBytes: number, neededBytes: number): MetaMasterError {
  const [free, needed] = [freeBytes, neededBytes].map((bytes) => Math.floor(bytes / MIB));
  return new MetaMasterError(
    "MemoryLow",
    `Stopped to protect the member: its container has ${free} MiB of free memory, and ${needed} MiB must be free.`,
  );
}
