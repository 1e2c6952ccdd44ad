import { bucketFailure, firstError } from "../../../../api/src/problems.ts";
import type { MemberList, Requests } from "../../../../api/src/status.ts";
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { Notify, sleepOrNotified } from "../../base/concurrency/notify.ts";
import { runTask, type Task, type TaskDeps } from "../../base/concurrency/run-task.ts";
import { sharedCall } from "../../base/concurrency/shared-call.ts";
import { messageOf } from "../../base/errors.ts";
import { MemberRecords, type MemberRecord } from "../../log/member-records.ts";
import type { MadeMember } from "./make-member.ts";

/** Each record costs a put. */
const LEASES_BETWEEN_RECORDS = 2;
/** A record may be so late, and a store's times are whole seconds. */
const LATE_MS_MAX = 15_000;
const CHECK_MS = 1000;
/** A new standby can take over a moment later, which no event announces. */
const WAITING_CHECK_MS = 100;
const REQUESTS_MS_MAX = 5000;
/** The process exits after its last record. */
const LAST_MS_MAX = 500;
/** Any local user can ask for the list. */
const LIST_EVERY_MS = 1000;

interface ListedMembersDeps extends TaskDeps {
  readonly made: MadeMember;
  readonly leaseMs: number;
  readonly requests: () => Requests | undefined;
}

/** Without Kubernetes, the members learn of each other through their records in the bucket. */
export class ListedMembers {
  readonly #deps: ListedMembersDeps;
  #records: MemberRecords | undefined;
  readonly list: (signal: AbortSignal) => Promise<MemberList>;

  constructor(deps: ListedMembersDeps) {
    this.#deps = deps;
    this.list = sharedCall(deps.clock, LIST_EVERY_MS, (signal) => this.#list(signal));
  }

  /** Stores this member's record when it changes, and from time to time, until `signal` aborts. */
  async run(signal: AbortSignal): Promise<void> {
    const { clock, made, logger } = this.#deps;
    const notify = new Notify();
    const stopWatching = made.member.roles.onRole(() => notify.notify());
    let [stored, dueMs, since] = ["", 0, 0];
    const task: Task = {
      source: "Verification",
      name: "store this member's status in the bucket",
      work: async () => {
        since = notify.count;
        const record = this.#record;
        // Only a standby can take over, and only a primary fails.
        const state = `${record.role} ${record.canTakeOver || record.isFailing === true}`;
        // A halted member may have the name of one that runs.
        const isDue = clock.monotonicMs() >= dueMs && record.role !== "Halted";
        if (this.#open() === undefined || (state === stored && !isDue)) return;
        if (bucketFailure(made.member.problems) !== undefined) return;
        await this.#store(record, REQUESTS_MS_MAX, signal);
        [stored, dueMs] = [state, clock.monotonicMs() + this.#everyMs];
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

  get #everyMs(): number {
    return LEASES_BETWEEN_RECORDS * this.#deps.leaseMs;
  }

  get #record(): MemberRecord {
    const { member } = this.#deps.made;
    const { role, canTakeOver, position, masterStart } = member.status;
    const cause = firstError(member.problems) ?? masterStart?.elapsedMs;
    const isFailing = (role.role === "Primary" && cause !== undefined) || undefined;
    const validForMs = this.#everyMs + LATE_MS_MAX;
    const requests = this.#deps.requests();
    return { role: role.role, canTakeOver, isFailing, slot: position?.slot, requests, validForMs };
  }

  /** Undefined until the member has reached the bucket. */
  #open(): MemberRecords | undefined {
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

  async #store(record: MemberRecord, ms: number, signal?: AbortSignal): Promise<void> {
    const deadline = { clock: this.#deps.clock, ms, signal, what: "the put of the status" };
    await withDeadline(deadline, async (inner) => await this.#records?.store(record, inner));
  }

  async #list(signal: AbortSignal): Promise<MemberList> {
    const { clock, made } = this.#deps;
    const records = this.#open();
    if (records === undefined) return { error: "this member has not reached the bucket yet" };
    try {
      const deadline = { clock, ms: REQUESTS_MS_MAX, signal, what: "the list of the members" };
      const others = await withDeadline(deadline, (inner) => records.others(inner));
      const { role, canTakeOver, slot, requests } = this.#record;
      const name = made.member.status.member;
      const self = { name, role, canTakeOver, slot, requests, ageSeconds: 0, isSilent: false };
      return { members: [self, ...others].toSorted((a, b) => a.name.localeCompare(b.name)) };
    } catch (error) {
      return { error: messageOf(error) };
    }
  }
}
