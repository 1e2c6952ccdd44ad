/**
 * Runs a file of unit tests with Jest's own framework, but lets Node.js load the modules. A worker
 * then loads and optimizes each module once, not once for each file (docs/decisions/0072).
 *
 * Spies and environment variables are restored after each file. Other changes to a module stay.
 */
import { createRequire, registerHooks } from "node:module";
import { pathToFileURL } from "node:url";
import runner from "jest-circus/runner";
import { ModuleMocker } from "jest-mock";

// This module takes the place of `@jest/globals`, which exists only in Jest's loader.
export let afterAll, afterEach, beforeAll, beforeEach, describe, expect, test;
export const jest = new ModuleMocker(globalThis);
registerHooks({
  resolve: (specifier, context, next) =>
    next(specifier === "@jest/globals" ? import.meta.url : specifier, context),
});

const require = createRequire(import.meta.url);

/** The framework keeps the tests of a file in its module. @param {string} path */
function loadFramework(path) {
  Reflect.deleteProperty(globalThis, Symbol.for("EVENT_HANDLERS"));
  delete require.cache[path];
  return require(path);
}

/** @type {typeof runner.default} */
export default async function runFile(globalConfig, config, environment, runtime, ...rest) {
  if (globalConfig.watch || globalConfig.watchAll)
    throw new Error("--watch would test the modules of its first run. Run `make unit` again.");
  const variables = { ...process.env };
  runtime.requireInternalModule = loadFramework;
  runtime.unstable_importModule = (path) => import(pathToFileURL(path).href);
  runtime.setGlobalsForRuntime = (globals) => {
    ({ afterAll, afterEach, beforeAll, beforeEach, describe, expect, test } = globals);
  };
  // Jest sets 100, and the tests create thousands of expected errors.
  Error.stackTraceLimit = 10;
  try {
    return await runner.default(globalConfig, config, environment, runtime, ...rest);
  } finally {
    jest.restoreAllMocks();
    for (const name of Object.keys(process.env)) if (!(name in variables)) delete process.env[name];
    Object.assign(process.env, variables);
  }
}
