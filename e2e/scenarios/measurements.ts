import { mkdir, readdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";

const FOLDER = ".cache/e2e-times";

/** Prints the values and saves them for the table at the end of `make e2e`. */
export async function recordMeasurement(scenario: string, values: object): Promise<void> {
  console.log(JSON.stringify({ scenario, ...values }));
  await mkdir(FOLDER, { recursive: true });
  await writeFile(fileOf(scenario), `${JSON.stringify({ scenario, ...values }, undefined, 2)}\n`);
}

/** Returns what all scenarios have recorded. */
export async function readMeasurements(): Promise<readonly { readonly scenario: string }[]> {
  await mkdir(FOLDER, { recursive: true });
  const texts = (await readdir(FOLDER)).map((name) => readFile(join(FOLDER, name), "utf8"));
  return (await Promise.all(texts)).map((text) => JSON.parse(text) as { scenario: string });
}

function fileOf(scenario: string): string {
  return join(FOLDER, `${scenario.replaceAll(/[^a-z0-9]+/gi, "-")}.json`);
}
