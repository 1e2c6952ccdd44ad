import type { EventEmitter } from "node:events";
import type { Clock } from "../../base/clock.ts";
import { MetaMasterError } from "../../base/errors.ts";

/**
 * The flag with which the kubectl plugin runs a command in a member's container: `metamaster
 * --attached COMMAND`. Kubernetes doesn't stop such a process when its caller is gone, and kills
 * the whole container when it runs out of memory. So the command exits by itself in both cases.
 */
export const ATTACHED = "--attached";
/** How often the caller writes to standard input, because a lost connection doesn't close it. */
export const HEARTBEAT_MS = 5000;

const CHECK_MS = 100;
/**
 * How many checks may pass without a heartbeat. The limit counts checks instead of time, because no
 * check runs while a slow reader blocks the output.
 */
const SILENT_CHECKS_MAX = 60_000 / CHECK_MS;
const MIB = 1024 * 1024;
/** The memory that must stay free for the member. */
const RESERVE_BYTES = 64 * MIB;
/** The memory that a command that decodes the log may allocate between two checks. */
const DECODING_BYTES = 128 * MIB;
const DECODING_COMMANDS: ReadonlySet<string | undefined> = new Set(["changes", "ui"]);

/** What `watchAttached` needs from the process. */
export interface AttachedDeps {
  readonly clock: Pick<Clock, "after">;
  /** Standard input, on which the caller's heartbeats arrive. */
  readonly input: EventEmitter;
  /** Returns the container's free memory. */
  readonly freeBytes: () => number;
  /** Reports the error, and must exit the process at once. */
  readonly end: (error: MetaMasterError) => void;
}

/**
 * Starts watching a command that runs in a member's container, and calls `deps.end` when its caller
 * is gone or the container's memory runs low. The caller counts as gone once standard input closes,
 * fails, or stays silent for about a minute.
 */
export function watchAttached(command: string | undefined, deps: AttachedDeps): void {
  const { clock, input, freeBytes, end } = deps;
  let silentChecks = 0;
  const gone = (): void => end(new MetaMasterError("Interrupted", "The caller is gone."));
  input.on("data", () => {
    silentChecks = 0;
  });
  input.once("end", gone).once("error", gone);
  check(RESERVE_BYTES + (DECODING_COMMANDS.has(command) ? DECODING_BYTES : 0));

  /**
   * Stops the command if memory is low or the caller is silent, or else schedules the next check.
   */
  function check(neededBytes: number): void {
    const free = freeBytes();
    if (free < neededBytes) end(memoryLowError(free, neededBytes));
    else if (++silentChecks > SILENT_CHECKS_MAX) gone();
    else clock.after(CHECK_MS, () => check(RESERVE_BYTES));
  }
}

function memoryLowError(freeBytes: number, neededBytes: number): MetaMasterError {
  const free = Math.floor(freeBytes / MIB);
  const needed = Math.floor(neededBytes / MIB);
  return new MetaMasterError(
    "MemoryLow",
    `Stopped to protect the member: its container has ${free} MiB of free memory, and ${needed} MiB must be free.`,
  );
}
