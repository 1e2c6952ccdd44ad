import { appendFileSync } from "node:fs";
import vm from "node:vm";
import { TestEnvironment } from "jest-environment-node";
import { FILES_OF_TURN } from "../e2e/tools/all-tests.ts";

let lastFile = "";
// If a worker crashes, Jest silently runs its file again. test.js counts these lines as failures.
process.on("exit", (code) => {
  const { CRASHED_WORKERS_FILE: list } = process.env;
  if (code !== 0 && list !== undefined && process.send !== undefined) {
    appendFileSync(list, `A worker exited with code ${code} in or after ${lastFile}\n`);
  }
});

/**
 * Jest's environment for Node.js, but with an ordinary global object. Jest's own global object
 * calls a proxy for each use of a global such as `Math`, which takes most of the time of tests that
 * calculate.
 */
export default class Environment extends TestEnvironment {
  /** @param {ConstructorParameters<typeof TestEnvironment>} args */
  constructor(...args) {
    lastFile = args[1].testPath;
    const { createContext } = vm;
    vm.createContext = () => createContext(vm.constants.DONT_CONTEXTIFY);
    try {
      super(...args);
    } finally {
      vm.createContext = createContext;
    }
    // Each file has its own copy of the environment variables.
    if (FILES_OF_TURN.some((file) => lastFile.endsWith(`/${file}`))) {
      this.global.process.env.METAMASTER_ALL_TESTS = "true";
    }
  }
}
