import { relative } from "node:path";
import { recordFailure, recordPass } from "../e2e/tools/full-run.ts";

/** A reporter for Jest that records each file as soon as it has run in `make all-tests`. */
export default class Recorder {
  /**
   * @param {{ path: string }} test
   * @param {{
   *   testResults: { status: string }[];
   *   testExecError?: unknown;
   *   perfStats: { runtime: number };
   * }} result
   */
  onTestResult({ path }, { testResults, testExecError, perfStats }) {
    const commit = process.env.METAMASTER_TESTED_COMMIT;
    if (commit === undefined) return;
    const hasRun = testExecError === undefined && testResults.length > 0;
    const hasPassed = hasRun && testResults.every(({ status }) => status === "passed");
    if (hasPassed) recordPass(relative(".", path), commit, perfStats.runtime);
    else recordFailure(relative(".", path));
  }
}
