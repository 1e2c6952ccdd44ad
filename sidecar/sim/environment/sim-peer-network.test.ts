import { describePeerNetworkContract } from "../../src/base/testing/peer-network-contract.ts";
import { Scheduler } from "./scheduler.ts";
import { SeededRandom } from "./seeded-random.ts";
import { noPeerFaults, PeerFabric, PeerHost } from "./sim-peer-network.ts";
import { SimulatedProcess } from "./sim-process.ts";

describePeerNetworkContract("the simulator, with late messages", async () => {
  const scheduler = new Scheduler();
  const fabric = new PeerFabric(scheduler, { ...noPeerFaults, lateShare: 0.3, lateMsMax: 50 });
  const open = (name: string): ReturnType<PeerHost["open"]> =>
    new PeerHost(name, fabric).open(
      new SimulatedProcess(scheduler, name),
      new SeededRandom(1, name),
    );
  return {
    primary: open("m1"),
    standby: open("m2"),
    until: async (isDone) => {
      const end = await scheduler.run(isDone, { untilMs: Infinity, steps: 100_000 });
      if (end !== "done") throw new Error(`the network is ${end}`);
    },
    dispose: async () => undefined,
  };
});
