/** The chart and the table of docs/performance.md. */
import { CHOICES, OWN_REPLICAS, type Figures } from "../durability-choices.ts";
import { median } from "../rows.ts";
import { barChart, rate, samplesOf, type SavedRun } from "./bar-chart.ts";

const SUBJECTS = [
  { row: OWN_REPLICAS, name: OWN_REPLICAS, isOurs: false },
  ...CHOICES.map(({ name, durability, waitFor }) => ({
    row: name,
    name: `${durability}, ${waitFor}`,
    isOurs: true,
  })),
];

const milliseconds = (ms: number): string => `${Math.round(ms)} ms`;

/** Draws how fast each choice is, and what it loses with a machine, as SVG. */
export function durabilityChart(run: SavedRun): string {
  function panel(title: string, figure: keyof Figures, format: (value: number) => string) {
    const bars = SUBJECTS.map((each) => ({ ...each, samples: samplesOf(run, each.row, figure) }));
    return { title, format, bars };
  }

  const panels = [
    panel("Writes per second of one client (more is better)", "write1", rate),
    panel("Acknowledged writes lost with a machine (less is better)", "lostMs", milliseconds),
  ];
  return barChart(panels, "Three machines with Kvrocks, and a store 20 ms away.", run);
}

/** Returns the cells of the table, by row, without its header. */
export function durabilityTable(run: SavedRun): string[][] {
  return SUBJECTS.map(({ row, name, isOurs }) => {
    const medianOf = (figure: keyof Figures): number => median(samplesOf(run, row, figure));
    const rates = (["write1", "write50", "pipeline", "read1", "read50"] as const).map((load) =>
      rate(Number(medianOf(load).toPrecision(2))),
    );
    const lost = samplesOf(run, row, "lostMs");
    const mostMs = Math.max(...lost);
    return [
      isOurs ? name.replaceAll(/\w+/g, "`$&`") : name,
      ...rates,
      mostMs === 0 ? "nothing" : `${milliseconds(median(lost))}, worst ${milliseconds(mostMs)}`,
      isOurs ? `${rate(Number(medianOf("busyUsd").toPrecision(2)))} USD` : "-",
    ];
  });
}
