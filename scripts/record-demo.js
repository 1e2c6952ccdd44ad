/**
 * Records `make demo` as an animated SVG: `node scripts/record-demo.js FILE`. The demo runs in a
 * terminal of its own (script(1) of util-linux), and each change of the screen becomes a frame.
 */
import { spawn } from "node:child_process";
import { writeFileSync } from "node:fs";
import xterm from "@xterm/headless";

const COLUMNS = 84;
const ROWS = 22;
const FRAME_MS = 400;
const LAST_FRAME_MS = 6000;
/** The recording plays this many times faster. */
const SPEED = 1.5;

const CHARACTER = { width: 8.4, height: 19 };
const MARGIN = 20;
const COLORS = { text: "#d4d4d8", dim: "#8b8b96", 1: "#f87171", 2: "#4ade80" };

/** @param {import("@xterm/headless").IBufferCell} cell */
function styleOf(cell) {
  const color = cell.isDim() ? COLORS.dim : (COLORS[cell.getFgColor()] ?? COLORS.text);
  const weight = cell.isBold() ? ' font-weight="bold"' : "";
  return `fill="${color}"${weight}`;
}

/**
 * A screen line as SVG text, one element for each run of a style. @param
 * {import("@xterm/headless").IBufferLine} line
 */
function drawLine(line) {
  /** @type {{ column: number; style: string; text: string }[]} */
  const runs = [];
  for (let column = 0; column < COLUMNS; column += 1) {
    const cell = line.getCell(column);
    const text = cell?.getChars() || " ";
    const style = cell === undefined ? "" : styleOf(cell);
    const last = runs.at(-1);
    if (last?.style === style) last.text += text;
    else runs.push({ column, style, text });
  }
  return runs
    .map(({ column, style, text }) => ({
      column: column + text.length - text.trimStart().length,
      style,
      text: text.trim(),
    }))
    .filter(({ text }) => text !== "")
    .map(({ column, style, text }) => {
      const escaped = text.replaceAll("&", "&amp;").replaceAll("<", "&lt;");
      const [x, length] = [column, text.length].map((n) => (n * CHARACTER.width).toFixed(1));
      return `<text x="${x}" textLength="${length}" ${style}>${escaped}</text>`;
    })
    .join("");
}

/**
 * Runs a command in a terminal and returns the screen each time it changed.
 *
 * @param {string} command
 */
async function record(command) {
  const terminal = new xterm.Terminal({ cols: COLUMNS, rows: ROWS, allowProposedApi: true });
  /** @type {{ atMs: number; lines: string[] }[]} */
  const frames = [];
  terminal.write("$ make demo\r\n");
  const startMs = performance.now();
  const capture = () => {
    const { active } = terminal.buffer;
    const lines = Array.from({ length: ROWS }, (_, row) => {
      const line = active.getLine(active.viewportY + row);
      return line === undefined ? "" : drawLine(line);
    });
    if (lines.join("\n") !== frames.at(-1)?.lines.join("\n")) {
      frames.push({ atMs: performance.now() - startMs, lines });
    }
  };
  const sized = `stty cols ${COLUMNS} rows ${ROWS}; exec ${command}`;
  const child = spawn("script", ["--quiet", "--return", "--command", sized, "/dev/null"], {
    stdio: ["pipe", "pipe", "inherit"],
  });
  child.stdout.on("data", (chunk) => {
    terminal.write(chunk, () => {
      const sinceMs = performance.now() - startMs - (frames.at(-1)?.atMs ?? -FRAME_MS);
      if (sinceMs >= FRAME_MS) capture();
    });
  });
  const code = await new Promise((resolve) => child.once("close", resolve));
  await new Promise((resolve) => terminal.write("", () => resolve(undefined)));
  capture();
  if (code !== 0) throw new Error(`${command} exited with ${code}: run it by hand to see why`);
  return frames;
}

/**
 * All frames lie side by side, and the animation moves one after the other into view. A line that
 * several frames share is stored once.
 *
 * @param {{ atMs: number; lines: string[] }[]} frames
 */
function draw(frames) {
  const width = Math.ceil(COLUMNS * CHARACTER.width) + 2 * MARGIN;
  const height = ROWS * CHARACTER.height + 2 * MARGIN;
  const durationMs = (frames.at(-1)?.atMs ?? 0) / SPEED + LAST_FRAME_MS;
  const ids = new Map(
    [...new Set(frames.flatMap(({ lines }) => lines))].map((line, i) => [line, i]),
  );
  const definitions = [...ids].map(([line, id]) => `<g id="l${id}">${line}</g>`);
  const steps = frames.map(({ atMs }, i) => {
    const percent = ((i === 0 ? 0 : atMs / SPEED / durationMs) * 100).toFixed(2);
    return `${percent}%{transform:translateX(${-i * width}px)}`;
  });
  const drawn = frames.map(({ lines }, i) => {
    const uses = lines.flatMap((line, row) =>
      line === "" ? [] : `<use href="#l${ids.get(line)}" y="${row * CHARACTER.height}"/>`,
    );
    return `<g transform="translate(${i * width})">${uses.join("")}</g>`;
  });
  const last = -(frames.length - 1) * width;
  return `<svg xmlns="http://www.w3.org/2000/svg" width="${width}" height="${height}" viewBox="0 0 ${width} ${height}">
<!-- Made by \`make recording\`. -->
<style>
text{font-family:ui-monospace,SFMono-Regular,Menlo,Consolas,"Liberation Mono",monospace;font-size:14px;white-space:pre}
#film{transform:translateX(${last}px);animation:play ${(durationMs / 1000).toFixed(1)}s step-end infinite}
@media (prefers-reduced-motion:reduce){#film{animation:none}}
@keyframes play{${steps.join("")}}
</style>
<defs>${definitions.join("\n")}</defs>
<rect x="0.5" y="0.5" width="99.8%" height="99.8%" rx="8" fill="#18181b" stroke="#3f3f46"/>
<svg x="${MARGIN}" y="${MARGIN + 14}" overflow="visible"><g id="film">${drawn.join("\n")}</g></svg>
</svg>
`;
}

const [file] = process.argv.slice(2);
if (file === undefined) throw new Error("name the file: node scripts/record-demo.js FILE");
const frames = await record(`${process.execPath} dist/examples/demo/main.js`);
writeFileSync(file, draw(frames));
process.stdout.write(`${file}: ${frames.length} frames\n`);
