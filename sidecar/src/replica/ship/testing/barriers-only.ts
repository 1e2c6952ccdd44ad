/**
 * Lets a test decide when the shipper reads the master's files.
 *
 * A long `wal.maxDelay` is not enough for that. After a few rounds without new WAL the pacer goes
 * idle, and then starts rounds that no barrier has asked for. If such a round takes its cut just
 * before the test writes, the shipper rightly plans again, and the test counts too many reads.
 */
import { Pacer } from "../rounds/pacer.ts";
import { shipDefaults } from "../ship-config.ts";

/** A bench with these settings ships only for barriers, so all between two of them is in one cut. */
export const barriersOnly = { wal: { ...shipDefaults.wal, maxDelayMs: 60_000 } };

const pause = Reflect.get(Pacer.prototype, "pause");

/** Keeps the pacer from going idle, until `allowIdleRounds` is called. */
export function preventIdleRounds(): void {
  Pacer.prototype.pause = function (round, signal) {
    return pause.call(this, { ...round, hasWrites: true }, signal);
  };
}

/** Gives the pacer its own behavior back. */
export function allowIdleRounds(): void {
  Pacer.prototype.pause = pause;
}
