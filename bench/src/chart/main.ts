/**
 * `make bench-charts` draws the charts of the documentation, and one table, from the saved samples.
 * A file of `bench/results/` first replaces the samples of each chart whose group it has run.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { basename } from "node:path";
import type { SavedRun } from "./bar-chart.ts";
import { CHARTS, DURABILITY_ROWS, DURABILITY_SAMPLES, PERFORMANCE_PAGE } from "./charts.ts";
import { durabilityTable } from "./durability-chart.ts";

function readRun(file: string): SavedRun {
  return { date: basename(file).slice(0, 10), ...JSON.parse(readFileSync(file, "utf8")) };
}

const [, , results] = process.argv;
const latest = results === undefined ? undefined : readRun(results);
for (const { image, samples, firstRow, draw } of CHARTS) {
  const run = latest?.rows.some(({ what }) => what === firstRow) ? latest : readRun(samples);
  writeFileSync(image, draw(run));
  writeFileSync(samples, JSON.stringify(run));
}

const rows = durabilityTable(readRun(DURABILITY_SAMPLES)).map((row) => `| ${row.join(" | ")} |\n`);
const page = readFileSync(PERFORMANCE_PAGE, "utf8");
writeFileSync(PERFORMANCE_PAGE, page.replace(DURABILITY_ROWS, rows.join("")));
