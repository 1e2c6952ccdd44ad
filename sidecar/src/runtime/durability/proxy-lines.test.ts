import { expect, test } from "@jest/globals";
import { ProxyLines } from "./proxy-lines.ts";

const OTHERS = ["+4711", "alive", "12 replies are held", "refused: Zeitüberschreitung", "-4711"];
const BYTES = Buffer.from(["9", ...OTHERS, "10", "4294967296", ""].join("\n"));

test("the lines are the same wherever two reads end", () => {
  for (let first = 0; first <= BYTES.length; first++) {
    for (let second = first; second <= BYTES.length; second++) {
      const others: string[] = [];
      const lines = new ProxyLines((line) => others.push(line));
      const reads = [
        BYTES.subarray(0, first),
        BYTES.subarray(first, second),
        BYTES.subarray(second),
      ];
      const questions = reads.map((bytes) => lines.feed(bytes)).filter((question) => question > 0);
      expect(others).toEqual(OTHERS);
      expect(questions.at(-1)).toBe(4294967296);
      expect([9, 10, 4294967296]).toEqual(expect.arrayContaining(questions));
    }
  }
});
