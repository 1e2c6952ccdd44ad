import { setTimeout as sleep } from "node:timers/promises";

export interface WaitOptions {
  /** Default: 40 s. */
  readonly timeoutMs?: number;
  readonly intervalMs?: number;
  /** Appended to the timeout's error, for example a log. */
  readonly details?: () => string;
}

/** What a probe returns while the condition does not hold yet. */
type NotYet = false | undefined;

/** Polls until `probe` returns something other than false or undefined. Throws what it throws. */
export async function until<T>(
  what: string,
  probe: () => Promise<T | NotYet> | T | NotYet,
  { timeoutMs = 40_000, intervalMs = 50, details = () => "" }: WaitOptions = {},
): Promise<T> {
  const endMs = performance.now() + timeoutMs;
  for (;;) {
    const found = await probe();
    if (found !== undefined && found !== false) return found;
    if (performance.now() > endMs) {
      throw new Error(`Timed out after ${timeoutMs / 1000} s: ${what}\n${details()}`);
    }
    await sleep(intervalMs);
  }
}

/**
 * Like `until`, for clusters: it waits up to 240 s and retries when `probe` throws, because a
 * request may fail at any time. The timeout's error contains the last one.
 */
export async function eventually<T>(
  what: string,
  probe: () => Promise<T | NotYet>,
  { timeoutMs = 240_000, intervalMs = 250 }: WaitOptions = {},
): Promise<T> {
  let last = "";
  const attempt = async (): Promise<T | NotYet> => {
    try {
      last = "not yet";
      return await probe();
    } catch (error) {
      last = error instanceof Error ? error.message.slice(0, 2000) : String(error);
      return undefined;
    }
  };
  return await until(what, attempt, { timeoutMs, intervalMs, details: () => `Last try: ${last}` });
}
