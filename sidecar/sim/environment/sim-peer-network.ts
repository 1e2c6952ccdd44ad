import { MetaMasterError } from "../../src/base/errors.ts";
import {
  PEER_MESSAGE_BYTES_MAX,
  type PeerConnection,
  type PeerEndpoint,
  type PeerNetwork,
  type PeerReceiver,
} from "../../src/base/peer-network.ts";
import type { Scheduler } from "./scheduler.ts";
import type { SeededRandom } from "./seeded-random.ts";
import { never, type SimulatedProcess } from "./sim-process.ts";

/** Faults between members. Shares are fractions of all messages. */
export interface PeerFaults {
  /** Milliseconds, uniformly distributed. */
  readonly delayMsMax: number;
  /** The message takes up to `lateMsMax`, and later ones wait behind it. */
  readonly lateShare: number;
  readonly lateMsMax: number;
  /** The connection breaks instead, and both ends notice. */
  readonly resetShare: number;
  /** Nothing arrives in this direction ever again, and neither end is told. */
  readonly silentShare: number;
}

export const noPeerFaults: PeerFaults = {
  delayMsMax: 1,
  lateShare: 0,
  lateMsMax: 0,
  resetShare: 0,
  silentShare: 0,
};

/** As with TCP, what a partition holds back arrives when it ends. */
export type PeerPartition = "none" | "outgoing" | "incoming" | "both";

/** The machines that can reach each other. */
export class PeerFabric {
  readonly scheduler: Scheduler;
  readonly hosts = new Map<string, PeerHost>();
  faults: PeerFaults;
  #held: (() => void)[] = [];

  constructor(scheduler: Scheduler, faults: PeerFaults) {
    this.scheduler = scheduler;
    this.faults = faults;
  }

  /** Calls `arrive` as soon as packets get from one machine to the other. */
  whenOpen(from: PeerHost, to: PeerHost, arrive: () => void): void {
    if (from.isBlocked("outgoing") || to.isBlocked("incoming") || !to.isOn) {
      this.#held.push(() => this.whenOpen(from, to, arrive));
    } else {
      arrive();
    }
  }

  changed(): void {
    for (const retry of this.#held.splice(0)) this.scheduler.after(0, retry);
  }
}

/** The network stack of one machine. */
export class PeerHost {
  readonly address: string;
  readonly fabric: PeerFabric;
  readonly sockets = new Set<Socket>();
  /** Of the last sidecar that was started. */
  network: SimulatedPeerNetwork | undefined;
  isOn = false;
  #partition: PeerPartition = "none";

  constructor(name: string, fabric: PeerFabric) {
    this.address = `${name}:8399`;
    this.fabric = fabric;
    fabric.hosts.set(this.address, this);
  }

  isBlocked(direction: "outgoing" | "incoming"): boolean {
    return this.#partition === direction || this.#partition === "both";
  }

  partition(partition: PeerPartition): void {
    this.#partition = partition;
    this.fabric.changed();
  }

  open(process: SimulatedProcess, random: SeededRandom): PeerNetwork {
    this.isOn = true;
    this.fabric.changed();
    // The kernel closes the sockets of a process.
    process.onEnd = () => {
      for (const socket of this.sockets) socket.hangUp();
    };
    return (this.network = new SimulatedPeerNetwork(this, process, random));
  }

  /** The other ends notice only when they send to this machine after its next start. */
  powerOff(): void {
    this.isOn = false;
    for (const socket of this.sockets) socket.vanish();
  }
}

class SimulatedPeerNetwork implements PeerNetwork {
  readonly endpoint: PeerEndpoint;
  readonly host: PeerHost;
  readonly process: SimulatedProcess;
  readonly random: SeededRandom;
  #listener: { onConnection: (made: PeerConnection) => void; signal: AbortSignal } | undefined;

  constructor(host: PeerHost, process: SimulatedProcess, random: SeededRandom) {
    this.host = host;
    this.process = process;
    this.random = random;
    this.endpoint = { address: host.address, fingerprint: random.hex(32) };
  }

  accept(onConnection: (connection: PeerConnection) => void, signal: AbortSignal): void {
    this.#listener = { onConnection, signal };
  }

  connect(to: PeerEndpoint, signal: AbortSignal): Promise<PeerConnection> {
    const { host, process, random } = this;
    if (!process.alive) return never();
    if (signal.aborted) return Promise.reject(signal.reason);
    const target = host.fabric.hosts.get(to.address);
    const { promise, resolve, reject } = Promise.withResolvers<PeerConnection>();
    const onAbort = (): void => reject(signal.reason);
    signal.addEventListener("abort", onAbort, { once: true });
    if (target === undefined) return promise;
    const own = new Socket(this, random.hex(16));
    const answer = (isAccepted: boolean): void =>
      this.#travel(target, host, () =>
        process.deliver(() => {
          signal.removeEventListener("abort", onAbort);
          if (isAccepted && !signal.aborted) return resolve(own);
          own.close();
          reject(new MetaMasterError("PeerUnreachable", `${to.address} refuses the connection.`));
        }),
      );
    this.#travel(host, target, () => {
      const server = target.network;
      if (server?.process.alive !== true) return answer(false);
      server.process.deliver(() => answer(server.#accepts(own, to)));
    });
    return promise;
  }

  #accepts(caller: Socket, { fingerprint }: PeerEndpoint): boolean {
    const listener = this.#listener;
    if (listener?.signal.aborted !== false || fingerprint !== this.endpoint.fingerprint) {
      return false;
    }
    const socket = new Socket(this, caller.id);
    socket.other = caller;
    caller.other = socket;
    listener.onConnection(socket);
    return true;
  }

  #travel(from: PeerHost, to: PeerHost, arrive: () => void): void {
    const { fabric } = from;
    const delayMs = this.random.float() * fabric.faults.delayMsMax;
    fabric.scheduler.after(delayMs, () => fabric.whenOpen(from, to, arrive));
  }
}

/** A message, or the reason for the end of the connection. */
type Packet = Uint8Array | string;

/** One end of a connection. */
class Socket implements PeerConnection {
  readonly id: string;
  other: Socket | undefined;
  /** Nothing that this end sends arrives any more. */
  isSilent = false;
  readonly #network: SimulatedPeerNetwork;
  /** A packet that has landed still waits for those before it. */
  readonly #outgoing: { readonly packet: Packet; hasLanded: boolean }[] = [];
  readonly #incoming: Packet[] = [];
  #receiver: PeerReceiver | undefined;
  #state: "open" | "closed" | "vanished" = "open";

  constructor(network: SimulatedPeerNetwork, id: string) {
    this.id = id;
    this.#network = network;
    network.host.sockets.add(this);
  }

  receive(receiver: PeerReceiver): void {
    this.#receiver = receiver;
    for (let left = this.#incoming.length; left > 0; left--) {
      this.#network.process.after(0, () => this.#read());
    }
  }

  send(message: Uint8Array): void {
    const { process, random, host } = this.#network;
    if (this.#state !== "open" || !process.alive) return;
    const { resetShare, silentShare } = host.fabric.faults;
    const dice = random.float();
    if (dice < resetShare || message.length > PEER_MESSAGE_BYTES_MAX) return this.reset();
    if (dice < resetShare + silentShare) this.isSilent = true;
    this.#transmit(message);
  }

  trust(): void {
    // Strangers are tested with the real network.
  }

  close(): void {
    if (this.#network.process.alive) this.hangUp();
  }

  hangUp(): void {
    if (this.#state !== "open") return;
    this.#end("closed");
    this.#transmit("the other end has closed the connection");
  }

  /** What is on its way is lost. This end notices at once. */
  reset(): void {
    this.#outgoing.length = 0;
    this.#transmit("the connection was reset");
    this.isSilent = true;
    this.#network.host.fabric.scheduler.after(0, () => this.#arrived("the connection was reset"));
  }

  vanish(): void {
    // A packet that has left the machine still arrives.
    this.#outgoing.length = Math.min(1, this.#outgoing.length);
    this.#end("vanished");
  }

  #end(state: "closed" | "vanished"): void {
    this.#state = state;
    this.#network.host.sockets.delete(this);
  }

  #transmit(packet: Packet): void {
    const { host, random } = this.#network;
    const { fabric } = host;
    const { other } = this;
    if (other === undefined || this.isSilent) return;
    const { delayMsMax, lateShare, lateMsMax } = fabric.faults;
    const sent = { packet, hasLanded: false };
    this.#outgoing.push(sent);
    const delayMs = random.float() * (random.chance(lateShare) ? lateMsMax : delayMsMax);
    fabric.scheduler.after(delayMs, () =>
      fabric.whenOpen(host, other.#network.host, () => {
        sent.hasLanded = true;
        const late = this.#outgoing.findIndex(({ hasLanded }) => !hasLanded);
        for (const each of this.#outgoing.splice(0, late === -1 ? Infinity : late)) {
          other.#arrived(each.packet);
        }
      }),
    );
  }

  #arrived(packet: Packet): void {
    if (this.#state === "vanished") {
      this.#state = "closed";
      this.#transmit("the connection was reset");
    }
    if (this.#state !== "open") return;
    this.#incoming.push(packet);
    if (this.#receiver !== undefined) this.#network.process.deliver(() => this.#read());
  }

  #read(): void {
    const packet = this.#incoming.shift();
    if (packet === undefined || this.#state !== "open") return;
    if (typeof packet !== "string") return this.#receiver?.message(Uint8Array.from(packet));
    this.#end("closed");
    this.#receiver?.closed(packet);
  }
}
