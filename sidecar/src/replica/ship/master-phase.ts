/**
 * The life cycle of the master, as the shipper of one epoch sees it:
 *
 *     NotStarted -> Starting <-> Running -> Exited -> Shipped
 *
 * A first start on a disk that needs no round skips `Starting`, and `Exited` can follow any earlier
 * phase. The phases follow the calls that the shipper gets, and not the process. So a master that
 * has crashed is `Running` until its restart or the shipper's `finish` begins.
 */
import type { ShippedCut } from "./ship-types.ts";

/** The master has not started in this epoch. */
interface NotStarted {
  readonly name: "NotStarted";
  /**
   * How the disk relates to the file set. It is `Resumed` if the disk is ahead only by WAL and
   * compactions, and `Unknown` if a checkpoint must bring the log up to date.
   */
  readonly disk: "EqualsFileSet" | "Resumed" | "Unknown";
}

/**
 * The master is about to start, and the writes on its disk are shipped first. Each start gets a new
 * object, so a round can tell whether it began during this one.
 */
interface Starting {
  readonly name: "Starting";
  /** Whether the master will find exactly the data of the file set. Each round updates it. */
  equalsFileSet: boolean;
}

/** The master has exited for good, and its last writes are being shipped. */
interface Exited {
  readonly name: "Exited";
  /** Whether the master has exited because this member asked it to. */
  readonly wasStopped: boolean;
}

/** The bucket has everything that the master wrote. */
interface Shipped {
  readonly name: "Shipped";
  readonly wasStopped: boolean;
  /** The answer to all further barriers. */
  readonly lastCut: ShippedCut;
}

export type MasterPhase = NotStarted | Starting | { readonly name: "Running" } | Exited | Shipped;

/** Returns whether the master has exited for good, so that no start can follow in this epoch. */
export function hasExited(master: MasterPhase): master is Exited | Shipped {
  return master.name === "Exited" || master.name === "Shipped";
}

/**
 * Returns whether the master's next start finds exactly the data of the file set, and so requires
 * no checkpoint.
 */
export function startsWithFileSet(master: MasterPhase): boolean {
  if (master.name === "NotStarted") return master.disk === "EqualsFileSet";
  return master.name === "Starting" && master.equalsFileSet;
}

/**
 * Returns what is known about the master's process. It is `Stopped` only if the master has exited
 * on request, because a crash may have left its files in the middle of a change.
 */
export function processState(master: MasterPhase): "Running" | "Stopped" | "Unknown" {
  if (master.name === "Running") return "Running";
  return hasExited(master) && master.wasStopped ? "Stopped" : "Unknown";
}
