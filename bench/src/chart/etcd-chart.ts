import { barChart, rate, samplesOf, type SavedRun } from "./bar-chart.ts";

/** `row`, `ours` and `theirs` are the names in successor.ts. */
const PANELS = [
  ...["1 client", "64 clients"].map((clients) => ({
    title: `Durable rows per second, ${clients} (more is better)`,
    row: `durable rows a second with the defaults, ${clients}`,
    ours: "our",
    theirs: "their",
    format: rate,
  })),
  {
    title: "Write downtime after a lost machine (less is better)",
    row: "a lost machine until the first acknowledged write",
    ours: "ours",
    theirs: "theirs",
    format: (ms: number): string => `${(ms / 1000).toFixed(1)} s`,
  },
];

/** Draws the comparison with etcd as SVG. */
export function etcdChart(run: SavedRun): string {
  const panels = PANELS.map(({ title, row, ours, theirs, format }) => ({
    title,
    format,
    bars: [
      { name: "MetaMaster", isOurs: true, samples: samplesOf(run, row, ours) },
      { name: "etcd", isOurs: false, samples: samplesOf(run, row, theirs) },
    ],
  }));
  return barChart(
    panels,
    "Rates with OnReply, downtime with the barrier. failover.detection: 1500ms.",
    run,
  );
}
