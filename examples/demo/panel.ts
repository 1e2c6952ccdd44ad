import type { MemberStatus } from "./member.ts";

const FRAME_MS = 150;

/** One member in the panel. `status` is undefined while the member doesn't answer. */
export interface PanelRow {
  readonly name: string;
  readonly killed: boolean;
  readonly status: MemberStatus | undefined;
}

/** What the panel shows: the members, and the number and rate of acknowledged writes. */
export interface PanelState {
  readonly rows: readonly PanelRow[];
  readonly acknowledged: number;
  readonly perSecond: number;
}

/** Wraps `text` in an ANSI style if standard output is a terminal. */
const paint = (code: number, text: string): string =>
  process.stdout.isTTY ? `\u001b[${code}m${text}\u001b[0m` : text;
export const bold = (text: string): string => paint(1, text);
export const green = (text: string): string => paint(32, text);
export const red = (text: string): string => paint(31, text);
const dim = (text: string): string => paint(2, text);

/** Formats a member's role as a padded, colored column. */
function roleText(row: PanelRow): string {
  if (row.killed) return red("killed".padEnd(10));
  const role = (row.status?.role ?? "starting").padEnd(10);
  return row.status?.role === "Primary" ? green(role) : role;
}

/** Formats the panel: a line for each member, and one with the number of acknowledged rows. */
function lines(state: PanelState): string[] {
  const primary = state.rows.find(({ status }) => status?.role === "Primary");
  const members = state.rows.map((row) => {
    const { status } = row;
    const position =
      status === undefined ? "" : `epoch ${status.epoch}  slot ${String(status.slot).padStart(6)}`;
    const lag =
      status?.role === "Primary"
        ? `  lag ${(status.lagBytes / 1024).toFixed(1)} KiB, ${status.lagSeconds.toFixed(2)} s`
        : "";
    const successor = row.name === primary?.status?.successor ? "  successor" : "";
    return `  ${row.name.padEnd(9)} ${roleText(row)} ${position}${lag}${successor}`;
  });
  return [
    ...members,
    dim(`  rows acknowledged ${state.acknowledged}  (${Math.round(state.perSecond)}/s)`),
  ];
}

/**
 * Shows the progress of the demo. On a terminal it prints the steps so far, and keeps redrawing the
 * members below them. Elsewhere it prints a line for each step and each new primary.
 */
export class Panel {
  readonly #state: () => PanelState;
  readonly #startMs = performance.now();
  #timer: NodeJS.Timeout | undefined;
  #drawn = 0;
  #primary = "";

  constructor(state: () => PanelState) {
    this.#state = state;
  }

  /** Starts the timer that refreshes the output. */
  start(): void {
    const frame = process.stdout.isTTY
      ? (): void => this.#draw("")
      : (): void => this.#reportPrimary();
    this.#timer = setInterval(frame, FRAME_MS);
  }

  /** Stops refreshing. On a terminal, draws the members one last time. */
  stop(): void {
    if (this.#timer === undefined) return;
    clearInterval(this.#timer);
    this.#timer = undefined;
    if (process.stdout.isTTY) this.#draw("");
  }

  /** Prints a line above the members, with the seconds since the start of the demo. */
  say(text: string): void {
    const seconds = ((performance.now() - this.#startMs) / 1000).toFixed(1).padStart(5);
    const line = `${dim(`${seconds}s`)} ${text}\n`;
    if (process.stdout.isTTY) this.#draw(line);
    else process.stdout.write(line);
  }

  /** Erases the members, prints `text`, and draws them again. A single write avoids flicker. */
  #draw(text: string): void {
    const erase = this.#drawn > 0 ? `\u001b[${this.#drawn}A\u001b[J` : "";
    const block = lines(this.#state());
    process.stdout.write(`${erase}${text}${block.join("\n")}\n`);
    this.#drawn = block.length;
  }

  /** Prints a line if the primary or its epoch has changed since the last such line. */
  #reportPrimary(): void {
    const { rows, acknowledged } = this.#state();
    const primary = rows.find((row) => row.status?.role === "Primary");
    const now = primary === undefined ? "" : `${primary.name} (epoch ${primary.status?.epoch})`;
    if (now === "" || now === this.#primary) return;
    this.#primary = now;
    this.say(`primary is ${now}; ${acknowledged} rows acknowledged`);
  }
}
