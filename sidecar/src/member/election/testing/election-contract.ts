import { afterEach, beforeEach, describe, expect, test } from "@jest/globals";
import type { Election, LeadershipEnd } from "../election.ts";

/** One member of a tested cluster. */
export interface Contender {
  readonly name: string;
  readonly election: Election;
  /** Joins the election and leads when it wins. */
  stand(): void;
  /** True from a won claim to the end of `lead`, except while its deadline has passed. */
  readonly leads: boolean;
  /** On the world's clock; undefined before the first renewal. */
  readonly provenUntilMs: number | undefined;
  readonly deadMs: number | undefined;
  readonly ended: LeadershipEnd | undefined;
  /** How often it has won. */
  readonly wins: number;
  mayRenew: boolean;
  /** Releases leadership. `to`: the successor; empty: any member. */
  release(to: string): Promise<void>;
  /** Ends `lead` with its signal. */
  stop(): void;
  freeze(): void;
  thaw(): void;
  /** Cuts the connection to the bucket and to everything else. */
  cutOff(cut: boolean): void;
  stepWall(ms: number): void;
}

export interface ElectionWorld {
  readonly leaseMs: number;
  /** Enough leases to see that nothing changes. */
  readonly manyLeases: number;
  readonly nowMs: number;
  contender(name: string): Contender;
  /** Rejects if the condition stays false. Worlds in real time may take longer than `limitMs`. */
  until(condition: () => boolean, limitMs?: number): Promise<void>;
  pass(ms: number): Promise<void>;
  close(): void;
}

/**
 * The contract of every `Election`: one leader at a time (until `deadMs`), and soon another one
 * when it is gone.
 */
export function electionContract(name: string, make: () => ElectionWorld): void {
  describe(`election contract: ${name}`, () => {
    let world: ElectionWorld;
    let a: Contender;
    let b: Contender;
    let c: Contender;

    beforeEach(() => {
      world = make();
      a = world.contender("a");
      b = world.contender("b");
      c = world.contender("c");
    });

    afterEach(() => world.close());

    async function led(): Promise<void> {
      a.stand();
      await world.until(() => a.leads);
      b.stand();
      c.stand();
      await world.pass(world.leaseMs / 2);
    }

    function leaders(): string[] {
      return [a, b, c].filter(({ leads }) => leads).map((each) => each.name);
    }

    test("three members that start together have one leader as long as it is alive", async () => {
      for (const each of [a, b, c]) each.stand();
      await world.until(() => leaders().length === 1);
      const [leader] = leaders();
      await world.pass(world.manyLeases * world.leaseMs);
      expect(leaders()).toEqual([leader]);
      expect(a.wins + b.wins + c.wins).toBe(1);
    });

    test("leadership is renewed in advance, and ends before the master must be dead", async () => {
      await led();
      const { provenUntilMs = 0, deadMs = 0 } = a;
      expect(provenUntilMs).toBeGreaterThan(world.nowMs);
      expect(provenUntilMs).toBeLessThan(world.nowMs + world.leaseMs);
      expect(deadMs).toBeGreaterThan(provenUntilMs);
      await world.pass(3 * world.leaseMs);
      expect(a.provenUntilMs).toBeGreaterThan(world.nowMs);
    });

    test("a leader that can't renew pauses before another one leads, and ends when it learns of that", async () => {
      await led();
      a.cutOff(true);
      await world.until(() => !a.leads, world.leaseMs);
      expect(leaders()).toEqual([]);
      await world.until(() => leaders().length === 1, 2 * world.leaseMs);
      expect(world.nowMs).toBeGreaterThan(a.deadMs ?? Infinity);
      expect(a.ended).toBeUndefined();

      a.cutOff(false);
      await world.until(() => a.leads || a.ended !== undefined, 2 * world.leaseMs);
      expect(a.ended?.reason).toBe("Fenced");
    });

    test("a paused leader continues if no other one has taken over", async () => {
      a.stand();
      await world.until(() => a.leads);
      a.cutOff(true);
      await world.pass(2 * world.leaseMs);
      expect(a.leads).toBe(false);
      a.cutOff(false);
      await world.until(() => a.leads, 2 * world.leaseMs);
      expect([a.wins, a.ended]).toEqual([1, undefined]);
    });

    test("a frozen leader is replaced only after its master must be dead, and notices when it wakes", async () => {
      await led();
      a.freeze();
      const deadMs = a.deadMs ?? Infinity;
      await world.until(() => b.leads || c.leads, 3 * world.leaseMs);
      expect(world.nowMs).toBeGreaterThan(deadMs);
      a.thaw();
      await world.until(() => a.leads || a.ended !== undefined, world.leaseMs);
      expect(a.ended?.reason).toBe("Fenced");
    });

    test("a leader with an unhealthy master does not renew", async () => {
      await led();
      a.mayRenew = false;
      await world.until(() => !a.leads, world.leaseMs);
      await world.until(() => b.leads || c.leads, 2 * world.leaseMs);
    });

    test("after a release the named member, or any other, leads at once", async () => {
      await led();
      await a.release("c");
      await world.until(() => c.leads, world.leaseMs / 2);
      expect([b.wins, c.wins]).toEqual([0, 1]);
      await c.release("");
      await world.until(() => leaders().length === 1 && !c.leads, world.leaseMs / 2);
    });

    test("a stopped leader resolves with that reason", async () => {
      await led();
      a.stop();
      await world.until(() => !a.leads, 100);
      expect(a.ended?.reason).toBe("Stopped");
    });

    test("a new candidate waits for a whole lease, and so does one that slept", async () => {
      a.stand();
      await world.until(() => a.leads);
      b.stand();
      await world.pass(world.leaseMs / 2);
      b.freeze();
      await world.pass((world.manyLeases / 2) * world.leaseMs);
      b.thaw();
      await world.pass(world.leaseMs);
      expect(leaders()).toEqual(["a"]);
      a.freeze();
      c.stand();
      await world.pass(world.leaseMs / 2);
      expect(c.leads).toBe(false);
    });

    test("a wall clock that jumps by an hour changes nothing", async () => {
      await led();
      a.stepWall(3_600_000);
      b.stepWall(-3_600_000);
      await world.pass((world.manyLeases / 4) * world.leaseMs);
      expect(leaders()).toEqual(["a"]);
      a.cutOff(true);
      await world.until(() => b.leads || c.leads, 3 * world.leaseMs);
    });
  });
}
