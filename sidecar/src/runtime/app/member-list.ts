import { bucketFailure, firstError } from "../../../../api/src/problems.ts";
import type { MemberList, Requests } from "../../../../api/src/status.ts";
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { Notify, sleepOrNotified } from "../../base/concurrency/notify.ts";
import { runTask, type Task, type TaskDeps } from "../../base/concurrency/run-task.ts";
import { sharedCall } from "../../base/concurrency/shared-call.ts";
import { messageOf } from "../../base/errors.ts";
import { MemberRecords, type MemberRecord } from "../../log/member-records.ts";
import type { MadeMember } from "./make-member.ts";

/**
 * After how many lease durations an unchanged record is stored again. Each record costs a PUT
 * request.
 */
const LEASES_BETWEEN_RECORDS = 2;
/**
 * How long a record stays valid after the next one is due. A record can be late, and a store's
 * timestamps are whole seconds.
 */
const LATE_MS_MAX = 15_000;
const CHECK_MS = 1000;
/**
 * The polling interval of a new standby. It soon becomes able to take over, and no event announces
 * that.
 */
const WAITING_CHECK_MS = 100;
const REQUESTS_MS_MAX = 5000;
/**
 * The time limit for storing the last record. It is short because it delays the exit of the
 * process.
 */
const LAST_MS_MAX = 500;
/**
 * The shortest time between two listings of the bucket, because any local user can ask for the
 * list.
 */
const LIST_EVERY_MS = 1000;

interface ListedMembersDeps extends TaskDeps {
  readonly made: MadeMember;
  readonly leaseMs: number;
  readonly requests: () => Requests | undefined;
}

/**
 * Lets members without Kubernetes learn of each other. Each member stores a small record of its
 * status in the bucket, and reads the records of the others on request.
 */
export class ListedMembers {
  readonly #deps: ListedMembersDeps;
  #records: MemberRecords | undefined;
  /** Returns all members of the cluster. Callers share one listing per second. */
  readonly list: (signal: AbortSignal) => Promise<MemberList>;

  constructor(deps: ListedMembersDeps) {
    this.#deps = deps;
    this.list = sharedCall(deps.clock, LIST_EVERY_MS, (signal) => this.#list(signal));
  }

  /**
   * Stores this member's record when its state changes, and periodically, until `signal` aborts. It
   * skips this while requests to the bucket are failing, and a halted member stores only changes.
   * After the abort it tries to store a last record with the role `Stopped`, unless the member is
   * halted.
   */
  async run(signal: AbortSignal): Promise<void> {
    const { clock, made, logger } = this.#deps;
    const notify = new Notify();
    const stopWatching = made.member.roles.onRole(() => notify.notify());

    let stored = "";
    let dueMs = 0;
    let since = 0;
    const task: Task = {
      source: "Verification",
      name: "store this member's status in the bucket",
      work: async () => {
        since = notify.count;
        const record = this.#record;
        // One flag is enough, because only a standby can take over and only a primary can be
        // failing.
        const state = `${record.role} ${record.canTakeOver || record.isFailing === true}`;
        // A halted member doesn't refresh its record, because a running member may have the same
        // name.
        const isDue = clock.monotonicMs() >= dueMs && record.role !== "Halted";
        if (this.#openRecords() === undefined || (state === stored && !isDue)) return;
        if (bucketFailure(made.member.problems) !== undefined) return;

        await this.#store(record, REQUESTS_MS_MAX, signal);
        stored = state;
        dueMs = clock.monotonicMs() + this.#refreshIntervalMs;
      },
      pause: () => {
        const { role, sinceWallMs } = made.member.roles.state;
        const isNew = role === "Standby" && clock.wallMs() - sinceWallMs < REQUESTS_MS_MAX;
        const ms = isNew && stored === "Standby false" ? WAITING_CHECK_MS : CHECK_MS;
        return sleepOrNotified(clock, ms, { notify, since }, signal);
      },
    };
    await runTask(task, this.#deps, signal);
    stopWatching();

    if (this.#record.role === "Halted") return;
    const last = { ...this.#record, role: "Stopped", canTakeOver: false };
    await this.#store(last, LAST_MS_MAX).catch((error: unknown) =>
      logger.debug({ err: error }, `Can't store that this member stops: ${messageOf(error)}`),
    );
  }

  /** Returns the time after which an unchanged record is stored again. */
  get #refreshIntervalMs(): number {
    return LEASES_BETWEEN_RECORDS * this.#deps.leaseMs;
  }

  /**
   * Builds this member's record from its current status. A primary counts as failing while it has
   * an error or its master is starting.
   */
  get #record(): MemberRecord {
    const { member } = this.#deps.made;
    const { role, canTakeOver, position, masterStart } = member.status;
    const cause = firstError(member.problems) ?? masterStart?.elapsedMs;
    const isFailing = (role.role === "Primary" && cause !== undefined) || undefined;
    const validForMs = this.#refreshIntervalMs + LATE_MS_MAX;
    const requests = this.#deps.requests();
    return { role: role.role, canTakeOver, isFailing, slot: position?.slot, requests, validForMs };
  }

  /**
   * Returns the access to the members' records in the bucket, and creates it on first use. Returns
   * undefined until the member has reached the bucket.
   */
  #openRecords(): MemberRecords | undefined {
    const { made, clock } = this.#deps;
    const history = made.replica()?.bucket.history;
    if (history === undefined) return undefined;
    const { member } = made.member.status;
    const { store, cluster } = history;
    this.#records ??= new MemberRecords({
      bucket: store.hedged,
      clock,
      cluster: cluster.uid,
      member,
    });
    return this.#records;
  }

  /**
   * Writes this member's record to the bucket, with a time limit of `ms`. Does nothing until
   * `#openRecords` has succeeded.
   */
  async #store(record: MemberRecord, ms: number, signal?: AbortSignal): Promise<void> {
    const deadline = { clock: this.#deps.clock, ms, signal, what: "the put of the status" };
    await withDeadline(deadline, async (inner) => await this.#records?.store(record, inner));
  }

  /**
   * Reads the other members' records, and returns all members, including this one, sorted by name.
   * Returns `{ error }` instead of rejecting.
   */
  async #list(signal: AbortSignal): Promise<MemberList> {
    const { clock, made } = this.#deps;
    const records = this.#openRecords();
    if (records === undefined) return { error: "this member has not reached the bucket yet" };
    try {
      const deadline = { clock, ms: REQUESTS_MS_MAX, signal, what: "the list of the members" };
      const others = await withDeadline(deadline, (inner) => records.readOthers(inner));
      const { role, canTakeOver, isFailing, slot, requests } = this.#record;
      const name = made.member.status.member;
      const self = {
        name,
        role,
        canTakeOver,
        isFailing,
        slot,
        requests,
        ageSeconds: 0,
        isSilent: false,
      };
      return { members: [self, ...others].toSorted((a, b) => a.name.localeCompare(b.name)) };
    } catch (error) {
      return { error: messageOf(error) };
    }
  }
}
