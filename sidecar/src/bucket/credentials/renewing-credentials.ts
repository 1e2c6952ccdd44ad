import type { Clock } from "../../base/clock.ts";
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { hedge } from "../../base/concurrency/hedge.ts";
import { CREDENTIAL_ERRORS, type Reloadable } from "./reload.ts";

/** Long enough for a `credential_process` that starts a program. */
const REPEAT_MS = 2000;
const DEADLINE_MS = 10_000;
/** A missing permission must not flood the service that issues credentials. */
const RENEW_EVERY_MS = 1000;

type Client<Options, Credentials> = (options?: Options) => Promise<Credentials>;

/**
 * The credentials that an SDK finds. Its client caches them, those from a file forever. So the
 * client is replaced when the store rejects them, if a new one finds any.
 */
export class RenewingCredentials implements Reloadable<number> {
  readonly codes = CREDENTIAL_ERRORS;
  readonly #clock: Clock;
  #replace: (() => Promise<void>) | undefined;
  #renewing: Promise<void> | undefined;
  #renewedMs = -Infinity;
  #version = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /**
   * Returns the function that gets the credentials from a client of `make`. A client shares one
   * request between all callers, without a deadline: if that request is never answered, no call
   * ever succeeds again. So a caller that waits for long replaces the client, too.
   */
  from<Options, Credentials>(
    make: () => Client<Options, Credentials>,
  ): Client<Options, Credentials> {
    const clock = this.#clock;
    const deadline = { clock, ms: DEADLINE_MS, what: "Getting credentials" };
    let client = make();
    let lastOptions: Options | undefined;
    this.#replace = async () => {
      const next = make();
      await withDeadline(deadline, () => next(lastOptions));
      client = next;
      this.#version++;
    };
    return (options) => {
      lastOptions = options;
      let asked = client;
      const mayRepeat = (): boolean => {
        if (client === asked) client = make();
        return true;
      };
      return withDeadline(deadline, (signal) =>
        hedge({ clock, signal, delayMs: () => REPEAT_MS, mayRepeat }, () => {
          asked = client;
          return asked(options);
        }),
      );
    };
  }

  current(): number {
    return this.#version;
  }

  async rejected(version: number): Promise<boolean> {
    const isDue = this.#clock.monotonicMs() - this.#renewedMs >= RENEW_EVERY_MS;
    if (version === this.#version && isDue) this.#renewing ??= this.#renew();
    await this.#renewing;
    return version !== this.#version;
  }

  async #renew(): Promise<void> {
    // The caller reports the store's error.
    await Promise.resolve(this.#replace?.()).catch(() => undefined);
    this.#renewedMs = this.#clock.monotonicMs();
    this.#renewing = undefined;
  }
}
