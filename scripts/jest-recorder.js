import { readFileSync } from "node:fs";
import { relative } from "node:path";
import { recordPass } from "../e2e/tools/full-run.ts";

/** A reporter for Jest that records each file as soon as it has passed in `make all-tests`. */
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
    const { METAMASTER_TESTED_COMMIT: commit, CRASHED_WORKERS_FILE: crashes } = process.env;
    if (commit === undefined || crashes === undefined || testExecError !== undefined) return;
    if (testResults.length === 0 || testResults.some(({ status }) => status !== "passed")) return;
    // If a worker crashes, Jest silently runs its file again.
    if (readFileSync(crashes, "utf8").includes(path)) return;
    recordPass(relative(".", path), commit, perfStats.runtime);
  }
}
