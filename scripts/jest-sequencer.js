import Sequencer from "@jest/test-sequencer";
import { FILES_OF_TURN } from "../e2e/tools/all-tests.ts";

/** They take long. If one of them starts last, the other workers have nothing to do. */
const SLOW = [
  "/lost-machine.test.ts",
  "/install.test.ts",
  "/planted-bugs.slow.test.ts",
  "/simulation.slow.test.ts",
  "/operator-problems.kube.test.ts",
  "/lease-election.kube.test.ts",
  "/operator.kube.test.ts",
  "/informer.kube.test.ts",
  "/replayed-stream.test.ts",
  "/binlog.test.ts",
  "/contract.test.ts",
];

/** On a clean clone Jest knows no times, and starts the largest files first. */
export default class SlowFirst extends Sequencer {
  /** @param {Parameters<Sequencer["sort"]>[0]} tests */
  async sort(tests) {
    // oxlint-disable-next-line unicorn/no-array-sort -- it is the method of Jest's sequencer
    const sorted = await super.sort(tests);
    const slow = [...FILES_OF_TURN, ...SLOW].flatMap((name) =>
      sorted.filter(({ path }) => path.endsWith(name)),
    );
    return [...new Set([...slow, ...sorted])];
  }
}
