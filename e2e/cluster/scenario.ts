import { test } from "@jest/globals";
import { rm } from "node:fs/promises";
import { join } from "node:path";
import { ALL_TESTS } from "../tools/all-tests.ts";
import type { Cluster } from "./cluster.ts";

export const SCENARIO_MS_MAX = 15 * 60_000;
const FOLDER = ".cache/e2e-failures";

type Define = (name: string, body: () => Promise<void>) => void;

/** Defines a test that saves logs, events and objects of the cluster when it fails. */
export interface ScenarioFunction extends Define {
  /**
   * Defines a scenario that runs together with the other concurrent ones of the file. They must not
   * affect each other. They all run in place of the first one, so define them next to each other.
   */
  readonly concurrent: Define;
  /**
   * Defines a scenario that runs only if its file runs in full. No other scenario may depend on it.
   */
  readonly slow: Define;
}

export function scenariosOn(cluster: () => Cluster): ScenarioFunction {
  const sequential: Define = (name, body) =>
    test(name, () => run(cluster, name, body), SCENARIO_MS_MAX);
  const concurrent: Define = (name, body) =>
    test.concurrent(name, () => run(cluster, name, body), SCENARIO_MS_MAX);
  const slow: Define = (name, body) => {
    if (ALL_TESTS) sequential(name, body);
  };
  return Object.assign(sequential, { concurrent, slow });
}

async function run(cluster: () => Cluster, name: string, body: () => Promise<void>): Promise<void> {
  const file = name
    .toLowerCase()
    .replaceAll(/[^a-z0-9]+/g, "-")
    .slice(0, 80);
  const folder = join(process.cwd(), FOLDER, file);
  await rm(folder, { recursive: true, force: true });
  try {
    await body();
  } catch (error) {
    await cluster().collect(folder);
    const message = error instanceof Error ? error.message : String(error);
    throw new Error(`${message}\nLogs, events and objects: ${folder}`, { cause: error });
  }
}
