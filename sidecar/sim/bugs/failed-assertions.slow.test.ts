/**
 * Each test breaks one invariant once, in a cluster that is otherwise healthy. The simulator then
 * goes on, and checks as always that no acknowledged row is lost and that the cluster recovers.
 */
import { expect, test } from "@jest/globals";
import { assert } from "../../src/base/assert.ts";
import { DiskFileSet } from "../../src/replica/disk/disk-file-set.ts";
import { ShippedFileSet } from "../../src/replica/ship/source/shipped-file-set.ts";
import { PieceQueue } from "../../src/member/successor/piece-queue.ts";
import { noFaults } from "../environment/network.ts";
import { simulate } from "../simulation.ts";
import { inScript } from "./in-script.ts";
import { overriding, patched } from "./patching.ts";
import type { PlantedBug } from "./planted-bug.ts";

/** A line of the trace. */
interface Line {
  readonly ms: number;
  readonly member: string;
  readonly text: string;
}

/** Returns a function that returns true at its `count`th call, and false at all others. */
function onlyCall(count: number): () => boolean {
  let calls = 0;
  return () => ++calls === count;
}

/**
 * Runs a cluster with the bug, and returns the trace of the member that reports the assertion with
 * this text, from its first report until it is Syncing again.
 */
async function traceAfterAssertion(bug: PlantedBug, assertion: string): Promise<Line[]> {
  const lines: Line[] = [];
  const print = (line: string): void => {
    const [ms, member = "", ...words] = line.trim().split(/ +/);
    lines.push({ ms: Number(ms), member, text: words.join(" ") });
  };
  const healthy = inScript("None", {}, () => ({
    faults: {},
    network: { ...noFaults, delayMsMax: 10 },
  }));

  const { violation } = await simulate({
    seed: 1,
    print,
    bug: { ...healthy, ...bug, survivesAssertions: true },
  });
  expect(violation).toBeUndefined();

  const start = lines.findIndex(({ text }) => text.includes(assertion));
  expect(start).toBeGreaterThan(0);
  const after = lines.slice(start).filter(({ member }) => member === lines[start]?.member);
  return after.slice(0, after.findIndex(({ text }) => text.includes("Fencing -> Syncing")) + 1);
}

/** Returns the changes of role in these lines, such as "Primary -> Fencing". */
function roleChanges(lines: readonly Line[]): string[] {
  return lines.flatMap(({ text }) => /^info (\w+ -> \w+)/.exec(text)?.[1] ?? []);
}

const wrongOffset = (): PlantedBug => ({
  install: () => {
    const isDue = onlyCall(20);
    return patched(
      ShippedFileSet.prototype,
      "apply",
      (apply) =>
        function (this: ShippedFileSet, operation) {
          const isWrong = operation.type === "append" && isDue();
          apply.call(this, isWrong ? { ...operation, offset: operation.offset + 1 } : operation);
        },
    );
  },
});

/** The entry that names the successor poses as pieces. Its caller ignores errors. */
function piecesWithoutTails(): PlantedBug {
  const isDue = onlyCall(1);
  return {
    writer: (writer) =>
      overriding(writer, {
        append: (draft, signal) => {
          const isWrong = draft.kind === "successor" && isDue();
          return writer.append(isWrong ? { ...draft, isAcknowledged: true } : draft, signal);
        },
      }),
  };
}

/** An assertion fails when the pieces reach the log, after their round has ended. */
const failedBatch = (): PlantedBug => ({
  install: () => {
    const isDue = onlyCall(3);
    return patched(
      PieceQueue.prototype,
      "onLogged",
      (onLogged) =>
        function (this: PieceQueue, listener) {
          onLogged.call(this, (...given) => {
            assert(!isDue(), "the batch is wrong");
            listener(...given);
          });
        },
    );
  },
});

/** An assertion fails in a tail at piece 5, which the primary stores before its successor. */
function failedTail(owner: "Primary" | "Successor"): PlantedBug {
  const isDue = onlyCall(owner === "Primary" ? 1 : 2);
  return {
    tail: (tail) =>
      overriding(tail, {
        append: async (connection, piece, logged) => {
          assert(piece.number !== 5 || !isDue(), "the tail is wrong");
          await tail.append(connection, piece, logged);
        },
      }),
  };
}

test.each([
  ["a round", wrongOffset, "continues at"],
  ["the log writer", piecesWithoutTails, "doesn't name their tails"],
  ["a batch of pieces", failedBatch, "the batch is wrong"],
  ["the primary's tail", () => failedTail("Primary"), "the tail is wrong"],
])("a failed assertion in %s ends the term at once and stops the master", async (_, bug, text) => {
  const lines = await traceAfterAssertion(bug(), text);
  const [report] = lines;
  expect(report?.text).toMatch(/^error This member ends epoch 1: /);

  expect(roleChanges(lines)).toEqual(["Primary -> Fencing", "Fencing -> Syncing"]);
  expect(lines.find((line) => line.text.includes("-> Fencing"))?.ms).toBe(report?.ms);
  expect(lines.map((line) => line.text)).toContain("the master of epoch 1 ended: SIGKILL");
});

/** An assertion fails in a poll that has already read an entry. */
const failedFollower = (): PlantedBug => ({
  install: () => {
    const isDue = onlyCall(15);
    return patched(
      DiskFileSet.prototype,
      "apply",
      (apply) =>
        async function (this: DiskFileSet, ...given) {
          assert(!isDue(), "the follower is wrong");
          await apply.apply(this, given);
        },
    );
  },
});

/** The first term ends early, and at the takeover a tail returns one piece too many. */
function surplusPiece(): PlantedBug {
  const isDue = onlyCall(1);
  return {
    ...wrongOffset(),
    tail: (tail) =>
      overriding(tail, {
        read: async (connection, after, bytesMax) => {
          const { last, pieces } = await tail.read(connection, after, bytesMax);
          const surplus = isDue() ? [{ number: last + 1, bytes: new Uint8Array() }] : [];
          return { last, pieces: [...pieces, ...surplus] };
        },
      }),
  };
}

test.each<[string, () => PlantedBug, string]>([
  ["the follower", failedFollower, "the follower is wrong"],
  ["the successor's tail", () => failedTail("Successor"), "the tail is wrong"],
  ["the tail at a takeover", surplusPiece, "unlogged pieces"],
])("after a failed assertion in %s the standby starts again", async (_, bug, text) => {
  const lines = await traceAfterAssertion(bug(), text);
  const report = lines.find((line) => line.text.startsWith("error Unexpected error as Standby"));
  expect(report?.text).toContain(text);
  expect(roleChanges(lines)).toEqual(["Standby -> Fencing", "Fencing -> Syncing"]);
});
