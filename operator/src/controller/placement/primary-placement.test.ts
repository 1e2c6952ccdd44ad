import { expect, test } from "@jest/globals";
import { ROLE_LABEL, SWITCHOVER_ANNOTATION, ZONE_LABEL } from "../../../../api/src/labels.ts";
import type { Condition, MetaMasterCluster, Spec } from "../../../../crds/src/index.ts";
import { SeededRandom } from "../../../../sidecar/sim/environment/seeded-random.ts";
import type { Member } from "../../members/member.ts";
import { testCluster } from "../../testing/test-cluster.ts";
import { testMember } from "../../testing/test-members.ts";
import { nothing, wait, type Action } from "../action.ts";
import { leaveNode } from "../leave-node.ts";
import type { PlacementStore } from "./primary-load.ts";
import { PrimaryPlacement, REBALANCE_GAP_MS } from "./primary-placement.ts";
import { SETTLE_MS } from "./rebalance.ts";

const STEP_MS = 20_000;
const HOUR_MS = 60 * 60_000;
const template = testCluster();
const stable = { type: "Progressing", status: "False" } as Condition;

/** Nodes are numbers. A node's zone is its number modulo the number of zones. */
interface Tenant {
  cluster: MetaMasterCluster;
  readonly nodes: readonly number[];
  primary: number;
  epoch: number;
  sinceMs: number;
  requested?: number | undefined;
  /** The master starts on no other member. */
  failsElsewhere?: boolean;
  standby?: Partial<Member>;
  step?: Action;
}

/** What the API server has, and an operator that works on it. */
class World {
  readonly tenants: Tenant[] = [];
  readonly cordoned = new Set<number>();
  readonly moves: { readonly tenant: Tenant; readonly atMs: number; readonly message: string }[] =
    [];
  nowMs = HOUR_MS;
  /** 0: the operator may not read nodes. */
  readonly #zones: number;
  #placement!: PrimaryPlacement;

  constructor(zones: number) {
    this.#zones = zones;
    this.restart();
  }

  add(nodes: readonly number[], spec: Partial<Spec> = {}): Tenant {
    const cluster = {
      ...template,
      metadata: { name: "m", namespace: `tenant${this.tenants.length}`, generation: 1 },
      spec: {
        ...template.spec,
        replicas: nodes.length,
        primaryPlacement: { rebalance: true },
        ...spec,
      },
      status: { observedGeneration: 1, conditions: [stable] },
    };
    const tenant = { cluster, nodes, primary: 0, epoch: 2, sinceMs: 0 };
    this.tenants.push(tenant);
    return tenant;
  }

  restart(): void {
    const store = {
      list: () => this.tenants.map(({ cluster }) => cluster),
      findTooLarge: () => undefined,
      listOf: (_kind: string, cluster: MetaMasterCluster) =>
        this.tenants
          .flatMap((each) => (each.cluster === cluster ? this.#members(each) : []))
          .map(({ pod }) => pod),
      get: (_kind: string, node: string) =>
        this.#zones === 0
          ? undefined
          : { metadata: { labels: { [ZONE_LABEL]: this.zoneOf(Number(node)) } } },
    } as unknown as PlacementStore;
    this.#placement = new PrimaryPlacement({ store, clock: { wallMs: () => this.nowMs } });
  }

  zoneOf(node: number): string | undefined {
    return this.#zones === 0 ? undefined : `z${node % this.#zones}`;
  }

  /** Nothing is written: the pods don't show the choice yet. */
  choose(tenant: Tenant): Action {
    const goal = { currentReplicas: tenant.nodes.length, maxLagSeconds: 60 };
    const next = (ranked: readonly Member[]): Action =>
      tenant.step ?? leaveNode(ranked, goal, () => nothing);
    return this.#placement.choose(tenant.cluster, this.#members(tenant), next);
  }

  async reconcile(tenant: Tenant, isWritten = true): Promise<void> {
    const { cluster } = tenant;
    const action = this.choose(tenant);
    if (action.type === "Switchover") this.request(tenant, action);
    if (action.type !== "Nothing") return;
    const idle = { cluster, members: this.#members(tenant), set: undefined };
    // No pod can come back here, which matters only with HoldStart.
    const lastRebalance = await this.#placement.propose(idle, {
      allowedAction: async () => nothing,
    });
    if (lastRebalance !== undefined && isWritten) {
      tenant.cluster = { ...cluster, status: { ...cluster.status, lastRebalance } };
    }
  }

  request(tenant: Tenant, action: Action): void {
    if (action.type !== "Switchover") throw new Error(`${action.type} is no switchover`);
    if (tenant.requested === undefined) {
      this.moves.push({ tenant, atMs: this.nowMs, message: action.message });
    }
    tenant.requested = Number(action.target.slice(2));
  }

  /** The members complete the requested switchovers, and time passes. */
  advance(): void {
    for (const tenant of this.tenants) {
      if (tenant.requested === undefined) continue;
      const primary = tenant.failsElsewhere === true ? tenant.primary : tenant.requested;
      Object.assign(tenant, {
        primary,
        requested: undefined,
        epoch: tenant.epoch + 1,
        sinceMs: this.nowMs,
      });
    }
    this.nowMs += STEP_MS;
  }

  async run(ms: number): Promise<void> {
    for (const untilMs = this.nowMs + ms; this.nowMs < untilMs; this.advance()) {
      for (const tenant of this.tenants) await this.reconcile(tenant);
    }
  }

  /** The nodes of the primaries. */
  get places(): readonly number[] {
    return this.tenants.map(({ nodes, primary }) => nodes[primary] ?? -1);
  }

  /** Computed without the operator's code. The three parts are digits of one number. */
  potential(places = this.places): number {
    const outside = this.tenants.filter(({ cluster }, at) => {
      const zone = this.zoneOf(places[at] ?? -1);
      return (cluster.spec.primaryPlacement.preferredZone ?? zone) !== zone;
    });
    const zones = places.map((node) => this.zoneOf(node));
    return outside.length * 1e6 + squares(places) * 1e3 + squares(zones);
  }

  #members({ nodes, primary, epoch, sinceMs, requested, standby }: Tenant): Member[] {
    return nodes.map((node, at) => {
      const role = at === primary ? "Primary" : "Standby";
      const isAsked = at === primary && requested !== undefined;
      const metadata = {
        name: `m-${at}`,
        labels: { [ROLE_LABEL]: role.toLowerCase() },
        annotations: isAsked ? { [SWITCHOVER_ANNOTATION]: `m-${requested}` } : {},
      };
      return testMember(at, role, {
        pod: { metadata, spec: { nodeName: String(node), containers: [] } },
        report: { role, reason: "", epoch, since: new Date(sinceMs).toISOString() },
        zone: this.zoneOf(node),
        nodeDrained: this.cordoned.has(node) ? "is cordoned" : undefined,
        ...(at === nodes.length - 1 ? standby : {}),
      });
    });
  }
}

function squares(values: readonly unknown[]): number {
  return [...Map.groupBy(values, (each) => each).values()].reduce(
    (sum, { length }) => sum + length ** 2,
    0,
  );
}

test.each([0, 1, 3, 6])(
  "six clusters that leave a node at once spread evenly, also if the operator restarts after %i",
  (restartAfter) => {
    const world = new World(0);
    const tenants = Array.from({ length: 6 }, () => world.add([0, 1, 2, 3]));
    world.cordoned.add(0);
    const chosen = tenants
      .slice(0, restartAfter)
      .map((each) => [each, world.choose(each)] as const);
    for (const [tenant, action] of chosen) world.request(tenant, action);
    world.restart();
    // Backwards, so that a cluster with a request is asked again after the loads have changed.
    for (const tenant of tenants.toReversed()) {
      const { requested } = tenant;
      world.request(tenant, world.choose(tenant));
      expect(tenant.requested).toBe(requested ?? tenant.requested);
    }
    world.advance();
    expect(world.places.toSorted((a, b) => a - b)).toEqual([1, 1, 2, 2, 3, 3]);
  },
);

test.each<[string, number[], string | undefined, Partial<Member>, number]>([
  ["the emptier node", [0, 1, 2], undefined, {}, 2],
  ["the emptier zone", [0, 4, 2], undefined, {}, 2],
  ["the preferred zone", [0, 2, 1], "z1", {}, 1],
  ["the emptier node if no member is in the preferred zone", [0, 1, 2], "z9", {}, 2],
  ["a standby that has caught up", [0, 1, 2], "z2", { lagSeconds: 11 }, 1],
  ["a standby without errors", [0, 1, 2], "z2", { hasError: true }, 1],
])("a planned switchover prefers %s", async (_name, nodes, preferredZone, standby, expected) => {
  const world = new World(3);
  world.add([1]);
  world.add(nodes, { primaryPlacement: { rebalance: false, preferredZone } }).standby = standby;
  world.cordoned.add(0);
  await world.run(STEP_MS);
  expect(world.places).toEqual([1, expected]);
});

test.each<[string, Partial<Spec>, Partial<Tenant>]>([
  ["it is not asked for", { primaryPlacement: { rebalance: false } }, {}],
  ["a user has chosen the primary", { switchover: { target: "m-0", maxLag: "1s" } }, {}],
  ["a member is missing", { replicas: 4 }, {}],
  ["the old primary's pod could not come back", { gate: "HoldStart" }, {}],
  ["another step waits", {}, { step: wait("Updating", "") }],
  ["a member has another template", {}, { standby: { revision: "old" } }],
  ["a member's node is drained", {}, { standby: { nodeDrained: "is cordoned" } }],
  ["a member's node is not Ready", {}, { standby: { nodeNotReady: true } }],
  ["a member reports an error", {}, { standby: { hasError: true } }],
  ["a member restores", {}, { standby: { role: "Syncing" } }],
  ["a member is being deleted", {}, { standby: { deleting: true } }],
  ["the primary has just changed", {}, { sinceMs: HOUR_MS }],
])("no primary is rebalanced if %s", async (_name, spec, state) => {
  const world = new World(1);
  world.add([0]);
  Object.assign(world.add([0, 1, 2], spec), state);
  await world.run(SETTLE_MS);
  expect(world.moves).toEqual([]);
});

test("a move that fails is repeated once a day, however often the operator restarts", async () => {
  const world = new World(1);
  world.add([0]);
  world.add([0, 1]).failsElsewhere = true;
  for (let hour = 0; hour < 36; hour++) {
    await world.run(HOUR_MS);
    world.restart();
  }
  expect(world.moves).toHaveLength(2);
});

function randomWorld(below: (limit: number) => number): World {
  const world = new World(below(4));
  const nodes = 2 + below(6);
  for (let count = 2 + below(9); count > 0; count--) {
    const preferredZone = below(4) === 0 ? `z${below(3)}` : undefined;
    // Most primaries start on one node.
    const places = [below(3) === 0 ? below(nodes) : 0, below(nodes), below(nodes)];
    world.add(places.slice(0, 2 + below(2)), {
      primaryPlacement: { rebalance: true, preferredZone },
    });
  }
  return world;
}

test("each move lowers the potential, and moves are slow and end where no move would", async () => {
  let moves = 0;
  for (let seed = 1; seed <= 60; seed++) {
    const random = new SeededRandom(seed, "rebalancing");
    const below = (limit: number): number => Math.floor(random.float() * limit);
    const world = randomWorld(below);
    while (world.nowMs < 3 * HOUR_MS) {
      const before = world.places;
      const potential = world.potential();
      const isRough = world.nowMs < 2 * HOUR_MS;
      for (const tenant of world.tenants) {
        if (isRough && below(100) === 0) world.restart();
        await world.reconcile(tenant, !isRough || below(4) > 0);
      }
      world.advance();
      if (String(world.places) !== String(before)) {
        expect([seed, world.potential() < potential]).toEqual([seed, true]);
      }
    }
    const better = world.tenants.flatMap(({ nodes }, at) =>
      nodes.filter((node) => world.potential(world.places.with(at, node)) < world.potential()),
    );
    const hasty = world.moves.filter(({ tenant, atMs }, at) =>
      world.moves
        .slice(0, at)
        .some((each) => atMs - each.atMs < (each.tenant === tenant ? SETTLE_MS : REBALANCE_GAP_MS)),
    );
    expect({ seed, better, hasty }).toEqual({ seed, better: [], hasty: [] });
    expect(world.moves.map(({ message }) => message).join()).not.toContain("tenant");
    moves += world.moves.length;
  }
  expect(moves).toBeGreaterThan(100);
});
