import { expect, test } from "@jest/globals";
import { ManualClock } from "../../base/testing/test-clock.ts";
import { encodePiece, FIRST_PIECE } from "../tail/piece.ts";
import { Backlog } from "./backlog.ts";

test.each([
  [10, true],
  [20, false],
])("after %i s without an upload, small pieces are still in memory: %s", (seconds, isInMemory) => {
  const clock = new ManualClock();
  const backlog = new Backlog(clock, 8 << 20);
  backlog.skipFirstPiece();
  for (let number = 2; number < 2 + seconds; number++) {
    backlog.add({ number, bytes: encodePiece(FIRST_PIECE) }, clock.monotonicMs());
    backlog.synced = number;
    clock.advance(1000);
  }
  expect(backlog.isNextInMemory).toBe(isInMemory);
});
