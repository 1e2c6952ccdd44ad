import { expect, test } from "@jest/globals";
import { SystemClock } from "../../base/system/system-clock.ts";
import { DuplicateIdentityDetector } from "./duplicate-identity.ts";
import { MemoryLog } from "../testing/memory-log.ts";

const self = { member: "me", nonce: "now" };
type Write = readonly [member: string, nonce: string];

function entriesOf(writes: readonly Write[]): MemoryLog {
  const log = new MemoryLog(new SystemClock());
  for (const [member, nonce] of writes) log.write("heartbeat", { member, nonce }, 1);
  return log;
}

const cases: readonly (readonly [string, readonly Write[], readonly Write[], boolean])[] = [
  [
    "entries of other members",
    [],
    [
      ["a", "x"],
      ["a", "x"],
      ["b", "now"],
    ],
    false,
  ],
  [
    "entries of this run",
    [],
    [
      ["me", "now"],
      ["me", "now"],
      ["me", "now"],
    ],
    false,
  ],
  [
    "entries that an earlier run in this directory wrote before this one started",
    [],
    [
      ["me", "before"],
      ["me", "before"],
    ],
    false,
  ],
  ["one entry of an unknown run: a late put", [], [["me", "x"]], false],
  [
    "one entry of an unknown run that also wrote before this one started",
    [
      ["me", "x"],
      ["me", "x"],
      ["me", "x"],
    ],
    [["me", "x"]],
    false,
  ],
  [
    "one entry each of two unknown runs",
    [],
    [
      ["me", "x"],
      ["me", "y"],
    ],
    false,
  ],
  [
    "two entries of an unknown run",
    [],
    [
      ["me", "x"],
      ["a", "x"],
      ["me", "x"],
    ],
    true,
  ],
];

test.each(cases)(
  "detects another process under this name: %s",
  (_name, before, after, expected) => {
    const detector = new DuplicateIdentityDetector(self, ["before"], Infinity);
    for (const entry of entriesOf(before).entries) detector.observe(entry);
    detector.arm(-1);
    const observe = (): void => {
      for (const entry of entriesOf(after).entries) detector.observe(entry);
    };
    if (expected) expect(observe).toThrow(expect.objectContaining({ code: "DuplicateIdentity" }));
    else expect(observe).not.toThrow();
  },
);
