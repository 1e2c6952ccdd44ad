import { expect, test } from "@jest/globals";
import { describeBacklog, tailsTakeWrites, type WritePath } from "./backlog.ts";
import type { BacklogStatus } from "./status.ts";

const MIB = 1 << 20;

function statusWith(changes: Partial<BacklogStatus>, successorLagSeconds = 0): WritePath {
  const usual = { bytes: 256 * MIB, maxBytes: 1024 * MIB, ageSeconds: 750, isUploading: false };
  const backlog = { ...usual, roomSeconds: 9000, ...changes };
  return { successor: { hasTails: true, backlog }, ship: { successorLagSeconds } };
}

test.each<[string, WritePath, boolean, RegExp]>([
  ["there is room", statusWith({}), true, /successor for 12 min\..* 25 % .* lasts for 2 h\.$/],
  ["nobody writes", statusWith({ bytes: 0, roomSeconds: undefined }), true, /will be only on/],
  ["the bucket is back", statusWith({ isUploading: true, roomSeconds: 0 }), true, /is uploaded/],
  ["the age limit is reached", statusWith({ roomSeconds: 0 }), false, /wait, .* has reached/],
  ["the next write doesn't fit", statusWith({ bytes: 1023 * MIB }, 6), false, /has reached/],
  ["a write is stuck", statusWith({}, 6), false, /wait, .* needs the bucket/],
])("the text and the verdict about a backlog agree if %s", (_what, status, continues, text) => {
  expect(tailsTakeWrites(status)).toBe(continues);
  expect(describeBacklog(status)).toMatch(text);
});

test("without tails, no write continues and there is no backlog", () => {
  const status = { successor: { hasTails: false }, ship: {} };
  expect([tailsTakeWrites(status), describeBacklog(status)]).toEqual([false, undefined]);
});
