/** `make etcd-chart` draws the saved samples. A file of `bench/results/` first replaces them. */
import { readFileSync, writeFileSync } from "node:fs";
import { basename } from "node:path";
import { CHART, etcdChart, SAMPLES, type SavedRun } from "./etcd-chart.ts";

const [, , file = SAMPLES] = process.argv;
const run: SavedRun = {
  date: basename(file).slice(0, 10),
  ...JSON.parse(readFileSync(file, "utf8")),
};
writeFileSync(CHART, etcdChart(run));
writeFileSync(SAMPLES, JSON.stringify(run));
