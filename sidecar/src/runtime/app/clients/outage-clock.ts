/**
 * Makes a takeover count from the last moment at which clients were served. Other members, failed
 * terms and restarts may lie in between, so that time travels through the bucket:
 *
 * - A primary that stops its master marks when it last served.
 * - A new primary takes the time from the previous epoch's mark, and marks it for its own epoch, in
 *   case it fails too. It deletes the marks once it serves.
 *
 * Nothing waits for these requests. If one fails, the next takeover reports only what it has seen.
 */
import type { Clock } from "../../../base/clock.ts";
import { withDeadline } from "../../../base/concurrency/deadline.ts";
import { pause } from "../../../base/concurrency/scope.ts";
import { messageOf } from "../../../base/errors.ts";
import type { Logger } from "../../../base/logger.ts";
import type { LogReader } from "../../../log/log-types.ts";
import type { OutageMarks } from "./outage-marks.ts";
import type { Member } from "../../../member/member.ts";

const REQUEST_MS_MAX = 2000;
const SERVED_CHECK_MS = 200;
const CLEAR_AGAIN_MS = 30_000;

type Takeover = NonNullable<Member["takeover"]>;

export interface OutageClockDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly member: Pick<Member, "roles" | "takeover" | "servedMs">;
  /** Returns undefined until the member has reached the bucket. */
  readonly bucket: () => { readonly marks: OutageMarks; readonly reader: LogReader } | undefined;
}

/** Carries the start of an outage from one term to the next. */
export class OutageClock {
  readonly #deps: OutageClockDeps;
  readonly #startedWallMs: number;
  /** The term whose master has been stopped, so that its mark must stay. */
  #ended: Takeover | undefined;
  #marking: Promise<unknown> | undefined;

  constructor(deps: OutageClockDeps) {
    this.#deps = deps;
    this.#startedWallMs = deps.clock.wallMs();
  }

  /** Follows each term of this member until `signal` aborts. Never rejects. */
  async run(signal: AbortSignal): Promise<void> {
    const { member } = this.#deps;
    let followed: Takeover | undefined;
    while (!signal.aborted) {
      const { takeover, roles } = member;
      if (takeover === undefined || takeover === followed) {
        await roles.after(roles.state.version, signal).catch(() => undefined);
      } else {
        followed = takeover;
        await this.#follow(takeover, signal);
      }
    }
    await this.#marking;
  }

  /** Marks in the background when clients were last served. Call it before the master is stopped. */
  recordStop(): void {
    const { takeover, servedMs } = this.#deps.member;
    if (takeover === undefined || takeover === this.#ended) return;
    this.#ended = takeover;
    if (servedMs !== undefined) this.#marking = this.#mark(takeover, this.#toWallMs(servedMs));
  }

  /** Finds the start of the outage that this term may end, and clears the marks if it does. */
  async #follow(takeover: Takeover, signal: AbortSignal): Promise<void> {
    const { clock, member } = this.#deps;
    const { who, timer } = takeover;
    if (timer.cause === "EmptyHistory") return;

    const known = await this.#request((inner) => this.#findOutageStart(takeover, inner));
    const sinceWallMs = Math.min(known ?? Infinity, this.#toWallMs(timer.startMs));
    takeover.recordOutageStart(clock.monotonicMs() - (clock.wallMs() - sinceWallMs));
    await this.#mark(takeover, sinceWallMs);

    const isRunning = (): boolean => member.takeover === takeover && this.#ended !== takeover;
    const clear = async (inner: AbortSignal): Promise<true> => {
      await this.#deps.bucket()?.marks.clear(who.epoch, inner);
      return true;
    };
    // The second time removes a mark whose request has reached the bucket late.
    let dueMs = -Infinity;
    for (let left = 2; left > 0 && (await pause(clock, SERVED_CHECK_MS, signal)) && isRunning();) {
      if (member.servedMs === undefined || clock.monotonicMs() < dueMs) continue;
      if (await this.#request(clear)) left--;
      dueMs = clock.monotonicMs() + CLEAR_AGAIN_MS;
    }
  }

  /**
   * Returns when clients were last served, if the previous epoch has a mark. Without one, its
   * primary was lost. If this process is too young to have seen that, the last entry tells the
   * time.
   */
  async #findOutageStart(
    { who, timer }: Takeover,
    signal: AbortSignal,
  ): Promise<number | undefined> {
    const { marks, reader } = this.#deps.bucket() ?? {};
    const marked = await marks?.read(who.epoch - 1, signal);
    if (marked !== undefined || timer.cause === "PrimarySilent") return marked;

    let last = await reader?.read(who.slot - 1, signal);
    if (last?.header.by !== undefined) last = await reader?.read(who.slot - 2, signal);
    // An idle primary with a Kubernetes Lease rarely writes, so its last entry says little.
    if (last?.header.settings?.election === "Lease") return undefined;
    const wallMs = last?.header.wallTimeMs ?? Infinity;
    return wallMs < this.#startedWallMs ? wallMs : undefined;
  }

  #mark({ who }: Takeover, wallMs: number): Promise<unknown> {
    return this.#request(async (signal) =>
      this.#deps.bucket()?.marks.write(who.epoch, wallMs, signal),
    );
  }

  /** Runs requests to the bucket with a short time limit. Returns undefined if they fail. */
  async #request<T>(work: (signal: AbortSignal) => Promise<T>): Promise<T | undefined> {
    const { clock, logger } = this.#deps;
    try {
      return await withDeadline({ clock, ms: REQUEST_MS_MAX, what: "the request" }, work);
    } catch (error) {
      const message = `The next takeover may report too short an outage: ${messageOf(error)}`;
      logger.debug({ err: error }, message);
      return undefined;
    }
  }

  #toWallMs(monotonicMs: number): number {
    const { clock } = this.#deps;
    return clock.wallMs() - (clock.monotonicMs() - monotonicMs);
  }
}
