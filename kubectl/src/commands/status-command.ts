import type { CommandContext } from "../command-context.ts";
import { healthCodes } from "../exit-codes.ts";
import { messageOf } from "../../../sidecar/src/base/errors.ts";
import { Observer } from "../observe.ts";
import { statusText } from "../status-text.ts";
import { statusView } from "../status-view.ts";

const REFRESH_MS = 2000;
/** Moves to the top left corner and clears the screen. */
const CLEAR = "\u001B[H\u001B[J";

/**
 * Prints the cluster's status, and returns the exit code for its health. With `watch` it prints the
 * status every 2 s, and never returns. It then shows errors and tries again, except with JSON
 * output, where it throws them.
 */
export async function statusCommand(
  context: CommandContext,
  name: string | undefined,
  { watch = false }: { readonly watch?: boolean },
): Promise<number> {
  const { clock, terminal } = context;
  const api = await context.api();
  const observer = new Observer(api, clock, name);
  if (!watch) {
    const view = statusView(await observer.observe());
    context.printResult(view, () => textOf(view));
    return healthCodes[view.health];
  }

  for (;;) {
    try {
      const view = statusView(await observer.observe());
      if (context.isJson) terminal.out(`${JSON.stringify(view)}\n`);
      else show(textOf(view));
    } catch (error) {
      if (context.isJson) throw error;
      show(context.paint("red", `Can't read the state, trying again: ${messageOf(error)}`));
    }
    await clock.sleep(REFRESH_MS);
  }

  /** Formats the status for the terminal's current width. */
  function textOf(view: ReturnType<typeof statusView>): string {
    const { paint } = context;
    const { flags } = api;
    return statusText(view, { nowMs: clock.wallMs(), columns: terminal.columns(), paint, flags });
  }

  /**
   * Prints one update of `--watch`. On a terminal it clears the screen first, and adds a footer.
   */
  function show(text: string): void {
    const time = new Date(clock.wallMs()).toLocaleTimeString("sv-SE");
    const footer = context.paint("dim", `${time}, every ${REFRESH_MS / 1000} s. Ctrl-C ends it.`);
    terminal.out(terminal.isTerminal ? `${CLEAR}${text}\n\n${footer}\n` : `${text}\n\n`);
  }
}
