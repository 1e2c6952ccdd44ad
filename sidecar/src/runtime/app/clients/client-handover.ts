/**
 * Takes the clients through a planned handover, on the old primary:
 *
 * 1. Before the master stops, the proxies close the open connections, and let new ones wait.
 * 2. Once another member serves, the proxies pass all new connections to that member's proxies.
 * 3. When load balancers have had time to follow, they close those connections and their ports.
 *
 * A pod stays for that time even without proxies. A late kube-proxy would otherwise send clients to
 * an address at which nothing answers, and Linux keeps trying that address for over two minutes.
 */
import type { Clock } from "../../../base/clock.ts";
import { withDeadline } from "../../../base/concurrency/deadline.ts";
import { Notify } from "../../../base/concurrency/notify.ts";
import { pause, Scope } from "../../../base/concurrency/scope.ts";
import { messageOf } from "../../../base/errors.ts";
import type { Logger } from "../../../base/logger.ts";
import type { MasterStop } from "../../../member/member-deps.ts";
import type { Member } from "../../../member/member.ts";
import type { NextPrimary } from "../../../member/switchover/next-primary.ts";
import { formatAddress } from "../../config/address.ts";
import type { ReplyProxy } from "../../durability/reply-proxy.ts";
import type { ServedMember } from "../../http/served-member.ts";
import { counterpartOf, resolveTarget } from "./pass-target.ts";

// These times count from when the new primary serves.
/** A load balancer has found the new primary by then, and may drop the old one. */
const OVERLAP_MS = 3000;
/** The end of the passing. It also covers clients that find the primary through DNS. */
const PASS_MS = 60_000;
/** The end of the passing on a member that stops. On a machine, it can end after the minimum. */
const STOPPING_PASS_MS = 15_000;
const STOPPING_PASS_MS_MIN = 5000;
/** A member that stops on a machine ends the passing once no client has arrived for this long. */
const NO_ARRIVALS_MS = 2000;

/** How long a member that stops waits for another master to start. */
const STOPPING_WAIT_MS = 20_000;
const LOOKUP_MS_MAX = 3000;
const CHECK_MS = 100;

type Proxy = Pick<
  ReplyProxy,
  "config" | "quiesce" | "passTo" | "endHandover" | "isHandingOver" | "passedMs"
>;

export interface ClientHandoverDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly member: Pick<Member, "roles" | "hadStandby" | "findNextPrimary" | "forceStopSignal">;
  readonly proxies: readonly Proxy[];
  readonly isInPod: boolean;
}

/** One handover, from the drain until the proxies have stopped passing clients. */
interface Run {
  readonly scope: Scope;
  /** When another member began to serve, monotonic. */
  servedMs: number | undefined;
  ended: Promise<void>;
}

/** Decides what the proxies do with clients at the end of each of this member's terms. */
export class ClientHandover {
  /** Notified when a handover has ended. */
  readonly changed = new Notify();
  readonly #deps: ClientHandoverDeps;
  /** The drain of the current term. */
  #drain: Promise<void> | undefined;
  #run: Run | undefined;
  #isStopping = false;

  constructor(deps: ClientHandoverDeps) {
    this.#deps = deps;
    deps.member.roles.onRole(({ writable }) => {
      if (!writable) this.#drain = undefined;
    });
  }

  /** See `ServedMember.handover`. */
  get state(): ServedMember["handover"] {
    const { clock, proxies } = this.#deps;
    if (this.#run === undefined || proxies.length === 0) return undefined;
    const sinceMs = clock.monotonicMs() - (this.#run.servedMs ?? Infinity);
    return sinceMs < OVERLAP_MS ? "Accepting" : "Draining";
  }

  /**
   * Closes the clients' connections, and resolves when the master may be stopped. If the stop is
   * planned and a standby may take over, new clients wait for the next primary. Later calls in the
   * same term only wait for the first one.
   */
  async begin({ isFailure, isHung }: MasterStop): Promise<void> {
    this.#drain ??= this.#quiesce(!isFailure && !isHung, isHung);
    await this.#drain;
  }

  /** Waits until clients no longer need this member. Call it after the member has stopped. */
  async finish(): Promise<void> {
    const { clock, logger } = this.#deps;
    const run = this.#run;
    this.#isStopping = true;
    if (run === undefined) return;

    logger.info({}, "Waiting until clients have moved to the next primary");
    const timer = clock.after(STOPPING_WAIT_MS, () => {
      if (run.servedMs === undefined) run.scope.abort(new Error("no master has started in time"));
    });
    await run.ended;
    timer.cancel();
  }

  async #quiesce(isPlanned: boolean, isHung: boolean): Promise<void> {
    const { member, proxies, isInPod } = this.#deps;
    const hasClients = member.roles.state.role === "Primary" && (proxies.length > 0 || isInPod);
    const keepsPort = isPlanned && hasClients && member.hadStandby;
    const drained = Promise.all(proxies.map((proxy) => proxy.quiesce({ keepsPort, isHung })));
    if (keepsPort) {
      this.#run?.scope.abort(new Error("another handover has begun"));
      const scope = new Scope(member.forceStopSignal);
      const run: Run = { scope, servedMs: undefined, ended: Promise.resolve() };
      this.#run = run;
      run.ended = this.#handOver(run, drained);
    }
    await drained;
  }

  /** Runs one handover to its end. Never rejects. */
  async #handOver(run: Run, drained: Promise<unknown>): Promise<void> {
    const { clock, member, proxies } = this.#deps;
    const { scope } = run;
    const found = member.findNextPrimary(() => this.#isStopping, scope.signal);
    await drained;
    void this.#abortWhenUnneeded(scope);

    const next = await found;
    if (next !== undefined) {
      await Promise.all(proxies.map((proxy) => this.#passClients(proxy, next, scope.signal)));
      const servedMs = clock.monotonicMs();
      run.servedMs = servedMs;
      while (this.#mayClientsArrive(servedMs) && (await pause(clock, CHECK_MS, scope.signal)));
    }

    scope.abort(new Error("the handover has ended"));
    if (this.#run !== run) return;
    const ended = Promise.all(proxies.map((proxy) => proxy.endHandover(!this.#isStopping)));
    // A forced stop doesn't wait for quiet moments.
    if (!member.forceStopSignal.aborted) await ended;
    if (this.#run === run) this.#run = undefined;
    this.changed.notify();
  }

  /** Ends a handover once this member serves again, or no proxy has its port open for it. */
  async #abortWhenUnneeded(scope: Scope): Promise<void> {
    const { clock, member, proxies, isInPod } = this.#deps;
    while (await pause(clock, CHECK_MS, scope.signal)) {
      if (proxies.some(({ isHandingOver }) => isHandingOver)) continue;
      const isPrimaryAgain = member.roles.state.writable && this.#drain === undefined;
      if (isPrimaryAgain || !isInPod) scope.abort(new Error("no client waits any more"));
    }
  }

  /**
   * Makes a proxy pass its clients to the new primary. If that fails, now or later, the port
   * closes, so that clients look elsewhere. The new primary may be lost, or behind a firewall.
   */
  async #passClients(proxy: Proxy, next: NextPrimary, signal: AbortSignal): Promise<void> {
    const { clock, logger, proxies, isInPod } = this.#deps;
    const { config } = proxy;
    const clients = `the clients of ${formatAddress(config.listen)}`;
    const giveUp = (reason: string): void => {
      if (signal.aborted || !proxy.isHandingOver) return;
      const message = `Can't pass ${clients} to ${next.member}, so they are refused: ${reason}. Check that the members can connect to each other's proxies`;
      logger.warn({ to: next.member }, message);
      void proxy.endHandover(!this.#isStopping);
    };

    try {
      const all = proxies.map((each) => each.config);
      const address = counterpartOf(config, all, next, isInPod);
      const limit = { clock, ms: LOOKUP_MS_MAX, signal, what: `the lookup of ${address.host}` };
      proxy.passTo(await withDeadline(limit, () => resolveTarget(address, config.listen)), giveUp);
      logger.info({ to: next.member }, `Passing ${clients} to ${next.member}`);
    } catch (error) {
      giveUp(messageOf(error));
    }
  }

  /** Returns whether clients may still come here, although another member serves since `servedMs`. */
  #mayClientsArrive(servedMs: number): boolean {
    const { clock, proxies, isInPod } = this.#deps;
    const nowMs = clock.monotonicMs();
    const sinceMs = nowMs - servedMs;
    if (!this.#isStopping) return sinceMs < PASS_MS;

    const areArriving = proxies.some(({ passedMs }) => nowMs - passedMs < NO_ARRIVALS_MS);
    return sinceMs < (isInPod || areArriving ? STOPPING_PASS_MS : STOPPING_PASS_MS_MIN);
  }
}
