import { median, type Row } from "../rows.ts";

/** A file of `bench/results/`, with the date from its name. */
export interface SavedRun {
  readonly date: string;
  readonly machine: string;
  readonly rows: readonly Row[];
}

interface Bar {
  readonly name: string;
  /** MetaMaster's bars are blue, and those that it is compared with are grey. */
  readonly isOurs: boolean;
  readonly samples: readonly number[];
}

/** Bars that share a scale, which starts at zero. */
export interface Panel {
  readonly title: string;
  readonly bars: readonly Bar[];
  readonly format: (value: number) => string;
}

const WIDTH = 700;
const LEFT = 185;
const BAR_MAX = 425;
const BAR_STEP = 24;
const TITLE_HEIGHT = 44;
const NOTE_HEIGHT = 17;

/** Formats a rate as a whole number with commas. */
export function rate(value: number): string {
  return Math.round(value).toLocaleString("en-US");
}

/** Draws the panels one below the other as SVG. A bar is the median, and a dot is a sample. */
export function barChart(panels: readonly Panel[], note: string, run: SavedRun): string {
  const elements: string[] = [];
  let top = 30;
  for (const panel of panels) {
    elements.push(...panelElements(panel, top));
    top += TITLE_HEIGHT + panel.bars.length * BAR_STEP;
  }

  const notes = [`Bars are medians, dots are samples. ${note}`, `${run.date}, ${run.machine}`];
  const height = top + notes.length * NOTE_HEIGHT;
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${WIDTH} ${height}" font-family="sans-serif" font-size="14" fill="#1f2328">`,
    `<rect width="${WIDTH}" height="${height}" rx="8" fill="#fff"/>`,
    ...elements,
    ...notes.map((line, index) => text(20, top + index * NOTE_HEIGHT, line, 'font-size="11"')),
    "</svg>\n",
  ].join("\n");
}

function panelElements({ title, bars, format }: Panel, top: number): string[] {
  const largest = Math.max(...bars.flatMap(({ samples }) => samples));
  const width = (value: number): number => Math.round((BAR_MAX * value) / largest);

  const barElements = bars.flatMap(({ name, isOurs, samples }, index) => {
    const y = top + 12 + index * BAR_STEP;
    const color = isOurs ? "#6ea8fe" : "#c3c9d1";
    return [
      text(20, y + 15, name),
      `<rect x="${LEFT}" y="${y}" width="${width(median(samples))}" height="20" fill="${color}"/>`,
      ...samples.map(
        (each) => `<circle cx="${LEFT + width(each)}" cy="${y + 10}" r="2.5" opacity=".5"/>`,
      ),
      text(WIDTH - 20, y + 15, format(median(samples)), 'text-anchor="end"'),
    ];
  });
  return [text(20, top, title, 'font-weight="bold"'), ...barElements];
}

function text(x: number, y: number, content: string, attributes = ""): string {
  const escaped = content.replaceAll("&", "&amp;").replaceAll("<", "&lt;");
  return `<text x="${x}" y="${y}" ${attributes}>${escaped}</text>`;
}

/**
 * Returns the samples named `figure` of the row that begins with `what`. Throws if there are fewer
 * than two, as after a run with `--quick`.
 */
export function samplesOf({ rows }: SavedRun, what: string, figure: string): readonly number[] {
  const samples = [rows.find((row) => row.what.startsWith(what))?.figures[figure] ?? []].flat();
  if (samples.length < 2) {
    throw new Error(`Too few samples of "${what}". Run its group in full, without --quick.`);
  }
  return samples;
}
