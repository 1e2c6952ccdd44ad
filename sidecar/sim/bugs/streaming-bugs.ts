import { PieceQueue } from "../../src/member/successor/piece-queue.ts";
import { Streaming } from "../../src/replica/ship/rounds/streaming.ts";
import type { StreamingCell } from "../profile.ts";
import { inStreamingCell } from "../successor/streaming-table.ts";
import { inScript } from "./in-script.ts";
import { patched } from "./patching.ts";
import { checkingEveryBarrier, type PlantedBug } from "./planted-bug.ts";

function withBusyMaster(tails: StreamingCell["tails"]): PlantedBug {
  return inStreamingCell({ files: "OneDatabase", tails, writeEveryMs: 4 });
}

/** The successor gets new writes only after each `wal.maxDelay`. */
function neverStream(): PlantedBug {
  return {
    ...withBusyMaster("Usable"),
    install: () => patched(Streaming.prototype, "recordRound", () => () => undefined),
  };
}

/** Rounds stay frequent although each of them needs a PUT request. */
function streamPastTails(): PlantedBug {
  return {
    ...withBusyMaster("TooSmall"),
    install: () =>
      patched(
        Streaming.prototype,
        "recordRound",
        (recordRound) =>
          function (this: Streaming, round) {
            recordRound.call(this, { ...round, hasBypassedTails: false });
          },
      ),
  };
}

/** A piece waits for the bucket for longer than what is left of its `wal.maxDelay`. */
function uploadPiecesLate(): PlantedBug {
  return {
    ...withBusyMaster("Usable"),
    install: () =>
      patched(
        PieceQueue.prototype,
        "offer",
        (offer) =>
          function (this: PieceQueue, draft, dueMs, durable) {
            return offer.call(this, draft, dueMs + 100, durable);
          },
      ),
  };
}

/** The last piece of a group counts as durable at once, so a barrier succeeds for the other ones. */
function acknowledgePartOfGroup(): PlantedBug {
  let isInsideGroup = false;
  return {
    ...inScript("LostPrimary", { tailBytes: 4096 }, checkingEveryBarrier),
    install: () =>
      patched(
        PieceQueue.prototype,
        "offer",
        (offer) =>
          function (this: PieceQueue, draft, dueMs, durable) {
            const endsGroup = isInsideGroup && !draft.more;
            isInsideGroup = draft.more;
            const isOffered = offer.call(this, draft, dueMs, durable);
            if (isOffered && endsGroup) queueMicrotask(() => durable.resolve(0));
            return isOffered;
          },
      ),
  };
}

export const streamingBugs: Readonly<Record<string, () => PlantedBug>> = {
  neverStream,
  streamPastTails,
  uploadPiecesLate,
  acknowledgePartOfGroup,
};
