import { LeaseServer, SimulatedLeases } from "../../../../sim/environment/lease-server.ts";
import { noFaults, type NetworkFaults, type Route } from "../../../../sim/environment/network.ts";
import { silent } from "../../../base/testing/silent-logger.ts";
import { testProblems } from "../../../base/testing/test-problems.ts";
import type { Problems } from "../../../base/problems.ts";
import type { LeaseStore } from "../lease-store.ts";
import { LeaseElection } from "../lease-election.ts";
import { SimulatedContender, SimulatedElections } from "./contender.ts";

/** Contenders that elect through a simulated API server. */
export class LeaseWorld extends SimulatedElections {
  readonly server = new LeaseServer();
  readonly routes = new Map<string, Route>();
  readonly problems = new Map<string, Problems>();
  readonly faults: NetworkFaults;
  readonly dead = new Set<string>();
  /** The API server answers these requests with an error. */
  refusal: { readonly error: Error; readonly isReadable: boolean } | undefined;
  /** How often the holder was checked. */
  asked = 0;

  constructor(faults: NetworkFaults = { ...noFaults, deadlineMs: 300 }) {
    super();
    this.faults = faults;
  }

  override contender(name: string): SimulatedContender {
    const place = this.place(name);
    const route: Route = { faults: this.faults, state: "open" };
    this.routes.set(name, route);
    const random = this.random.stream(name);
    const real = new SimulatedLeases(this.server, {
      ...place,
      scheduler: this.scheduler,
      random,
      route,
    });
    const refuse = (): Promise<never> | undefined =>
      this.refusal && Promise.reject(this.refusal.error);
    const store: LeaseStore = {
      locate: (signal) => real.locate(signal),
      read: (signal) => (this.refusal?.isReadable ? undefined : refuse()) ?? real.read(signal),
      create: (...given) => refuse() ?? real.create(...given),
      update: (...given) => refuse() ?? real.update(...given),
    };
    const problems = testProblems();
    this.problems.set(name, problems);
    const election = new LeaseElection(
      {
        member: name,
        self: { uid: `uid-${name}`, nonce: name },
        leaseMs: this.leaseMs,
      },
      {
        clock: place.clock,
        random,
        logger: silent,
        problems,
        store,
        holderCheck: {
          ownMasterEnded: async () => true,
          hasEnded: async ({ nonce }) => {
            this.asked += 1;
            return this.dead.has(nonce);
          },
        },
      },
    );
    return this.keep(new SimulatedContender(this, name, place, election));
  }

  override cutOff(name: string, cut: boolean): void {
    super.cutOff(name, cut);
    this.cutOffApi(name, cut);
  }

  cutOffApi(name: string, cut: boolean): void {
    const route = this.routes.get(name);
    if (route !== undefined) route.state = cut ? "cut" : "open";
  }
}
