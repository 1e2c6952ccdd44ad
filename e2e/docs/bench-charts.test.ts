import { expect, test } from "@jest/globals";
import type { SavedRun } from "../../bench/src/chart/bar-chart.ts";
import { CHARTS, PERFORMANCE_PAGE } from "../../bench/src/chart/charts.ts";
import { DURABILITY_ROWS, DURABILITY_SAMPLES } from "../../bench/src/chart/charts.ts";
import { durabilityTable } from "../../bench/src/chart/durability-chart.ts";
import { textOf } from "./documents.ts";

const savedRun = (file: string): SavedRun => JSON.parse(textOf(file)) as SavedRun;

test.each(CHARTS)("$image shows the saved samples (else: make bench-charts)", (chart) => {
  expect(textOf(chart.image)).toBe(chart.draw(savedRun(chart.samples)));
});

test("the table of durabilities shows the saved samples (else: make bench-charts)", () => {
  const lines = DURABILITY_ROWS.exec(textOf(PERFORMANCE_PAGE))?.[0].trim().split("\n") ?? [];
  const cells = lines.map((line) => line.split(/ *\| */).slice(1, -1));
  expect(cells).toEqual(durabilityTable(savedRun(DURABILITY_SAMPLES)));
});
