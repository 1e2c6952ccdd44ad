import { median, type Row } from "../rows.ts";

export const SAMPLES = "bench/etcd-samples.json";
export const CHART = "docs/images/etcd.svg";

/** A file of `bench/results/`, with the date from its name. */
export interface SavedRun {
  readonly date: string;
  readonly machine: string;
  readonly rows: readonly Row[];
}

const rate = (value: number): string => Math.round(value).toLocaleString("en-US");

/** `row` and `figures` are the names in successor.ts. */
const PANELS = [
  ...["1 client", "64 clients"].map((clients) => ({
    title: `Durable rows a second, ${clients} (more is better)`,
    row: `durable rows a second with Standby, ${clients}`,
    figures: ["our", "their"],
    format: rate,
  })),
  {
    title: "Time without writes after a lost machine (less is better)",
    row: "a lost machine until the first acknowledged write",
    figures: ["ours", "theirs"],
    format: (ms: number): string => `${(ms / 1000).toFixed(1)} s`,
  },
];
const SUBJECTS = [
  { name: "MetaMaster", color: "#6ea8fe" },
  { name: "etcd", color: "#c3c9d1" },
];
const LEFT = 120;
const BAR_MAX = 555;
const PANEL_HEIGHT = 100;

function text(x: number, y: number, content: string, attributes = ""): string {
  const escaped = content.replaceAll("&", "&amp;").replaceAll("<", "&lt;");
  return `<text x="${x}" y="${y}" ${attributes}>${escaped}</text>`;
}

/** Draws the comparison with etcd as SVG. Each panel has its own scale, which starts at zero. */
export function etcdChart({ date, machine, rows }: SavedRun): string {
  const panels = PANELS.flatMap(({ title, row, figures, format }, panel) => {
    const found = rows.find(({ what }) => what.startsWith(row));
    const samples = figures.map((name) => [found?.figures[name] ?? []].flat());
    if (samples.some(({ length }) => length < 2)) {
      throw new Error(`Too few samples of "${row}". Run the group successor without --quick.`);
    }
    const width = (value: number): number =>
      Math.round((BAR_MAX * value) / Math.max(...samples.flat()));
    const top = 30 + panel * PANEL_HEIGHT;
    const bars = SUBJECTS.flatMap(({ name, color }, index) => {
      const values = samples[index] ?? [];
      const y = top + 12 + index * 28;
      return [
        text(20, y + 16, name),
        `<rect x="${LEFT}" y="${y}" width="${width(median(values))}" height="22" fill="${color}"/>`,
        ...values.map(
          (each) => `<circle cx="${LEFT + width(each)}" cy="${y + 11}" r="2.5" opacity=".5"/>`,
        ),
        text(LEFT + 8, y + 16, format(median(values))),
      ];
    });
    return [text(20, top, title, 'font-weight="bold"'), ...bars];
  });
  return [
    '<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 700 356" font-family="sans-serif" font-size="14" fill="#1f2328">',
    '<rect width="700" height="356" rx="8" fill="#fff"/>',
    ...panels,
    text(
      20,
      324,
      "Bars are medians, dots are samples. barrier.waitFor: Standby, failover.detection: 1500ms.",
      'font-size="11"',
    ),
    text(20, 341, `${date}, ${machine}`, 'font-size="11"'),
    "</svg>\n",
  ].join("\n");
}
