import type { EntryHeader } from "../../src/log/format/entry.ts";
import { basePath } from "../../src/member/tail/tail-base.ts";
import { PAGE_BYTES, PAIR_BYTES } from "../../src/member/tail/tail-sectors.ts";
import { LocalFolders } from "../../src/replica/disk/files/local-folders.ts";
import type { LogChecker } from "../checks/log-checker.ts";
import type { TailChecker } from "../checks/tail-checker.ts";
import type { Machine } from "../cluster/machine.ts";
import type { SeededRandom } from "../environment/seeded-random.ts";
import { dataDirectory, tailFaults, type SuccessorFault } from "../profile.ts";

const TAIL = new LocalFolders(dataDirectory).tail;
const BASE = basePath(TAIL);
/** In the simulator's small tails, the journal ends within this many bytes of the base file. */
const JOURNAL_END = 7 * PAIR_BYTES;

export interface SuccessorFaultsDeps {
  readonly random: SeededRandom;
  readonly detectionMs: number;
  readonly machines: readonly Machine[];
  readonly logChecker: LogChecker;
  readonly tailChecker: TailChecker;
  /** Runs `action` within `msMax`, unless the faults are over by then. */
  readonly later: (msMax: number, action: () => void) => void;
  readonly restart: (machine: Machine) => void;
  readonly canLoseDisk: (machine: Machine) => boolean;
  readonly log: (what: string) => void;
}

interface TailCopy {
  /** The content of its files, by path. */
  readonly files: ReadonlyMap<string, Uint8Array>;
  readonly newest: ReturnType<TailChecker["knownOf"]>["newest"];
}

/** The faults that aim at a primary and its successor, and the person who accepts a loss. */
export class SuccessorFaults {
  readonly #deps: SuccessorFaultsDeps;
  /** As in a snapshot of the volume. */
  readonly #copies = new Map<Machine, TailCopy>();
  #isAsking = (): boolean => false;

  constructor(deps: SuccessorFaultsDeps) {
    this.#deps = deps;
  }

  get last(): EntryHeader | undefined {
    const { logChecker } = this.#deps;
    return logChecker.slot(logChecker.lastSlot)?.entry.header;
  }

  /** The primary and the successor of the last entry, as far as there are any. */
  get pair(): readonly Machine[] {
    const { last } = this;
    return [last?.writer.member, last?.successor?.member].flatMap((member) =>
      this.#deps.machines.filter(({ name }) => name === member),
    );
  }

  drawWeights(): Record<SuccessorFault, number> {
    const some = (weight: number): number => (this.#deps.random.chance(0.7) ? weight : 0);
    return {
      peerPartition: some(3) + 0.1,
      peerReset: some(1),
      peerSilence: some(1),
      slowDrop: some(3),
      stall: some(3),
      powerOfPair: some(1.5),
      powerOfAll: some(0.7),
      tailDamage: some(1),
    };
  }

  inject(fault: SuccessorFault): void {
    const { random, machines, detectionMs, later, log } = this.#deps;
    const { pair } = this;
    const machine = random.pick(pair.length > 0 && random.chance(0.85) ? pair : machines);
    const msMax = random.pick([0.5, 1.5, 4]) * detectionMs;
    log(`fault ${fault} at ${machine.name}`);
    switch (fault) {
      case "peerPartition":
        machine.peer.partition(random.pick(["outgoing", "incoming", "both"]));
        return later(msMax, () => machine.peer.partition("none"));
      case "peerReset":
        for (const socket of machine.peer.sockets) socket.reset();
        return undefined;
      case "peerSilence":
        for (const socket of machine.peer.sockets) socket.isSilent = true;
        return undefined;
      case "slowDrop":
        return this.#slowDrop(msMax);
      case "stall":
        if (random.chance(0.5)) machine.freeze();
        else machine.freezeSidecar();
        return later(msMax, () => machine.thaw());
      case "powerOfPair":
        for (const each of pair) later(msMax / 4, () => this.#powerFailure(each));
        return undefined;
      case "powerOfAll":
        for (const each of machines) this.#powerFailure(each);
        return undefined;
      case "tailDamage":
        if (!this.#copies.has(machine)) this.copyTail(machine);
        return later(msMax, () => {
          const victims = random.chance(0.5) ? this.pair : [];
          for (const each of new Set([machine, ...victims])) this.#powerFailure(each);
          this.damageTail(machine, random.pick(tailFaults));
        });
    }
  }

  copyTail(machine: Machine): void {
    const { disk } = machine;
    if (!disk.exists(BASE)) return;
    const { newest } = this.#deps.tailChecker.knownOf(machine.name);
    const files = new Map(
      filesOf(machine).map((path) => [path, disk.file(path).data.view().slice()]),
    );
    this.#copies.set(machine, { files, newest });
  }

  /** The machine is off. */
  damageTail(machine: Machine, fault: (typeof tailFaults)[number]): void {
    const { random, tailChecker, canLoseDisk, log } = this.#deps;
    const { disk, name } = machine;
    if (!disk.exists(BASE) || tailChecker.knownOf(name).isPreparing) return;
    const path = random.chance(0.8) ? BASE : random.pick(filesOf(machine));
    const file = disk.file(path);
    const bytes = file.data.view();
    if (bytes.length === 0 || (fault === "Wipe" && !canLoseDisk(machine))) return;
    // Each page is followed by its copy, and the newest writes begin at the journal's pages.
    const isAnywhere = random.chance(0.3);
    const end = isAnywhere ? bytes.length : Math.min(bytes.length, JOURNAL_END);
    const page = random.between(0, Math.ceil(end / PAIR_BYTES) - 1);
    const at = page * PAIR_BYTES + random.between(0, isAnywhere ? PAGE_BYTES - 1 : 511);
    const places = (random.chance(0.8) ? [at, at + PAGE_BYTES] : [at]).filter(
      (each) => each < bytes.length,
    );
    const copy = this.#copies.get(machine);
    if (fault === "RollBack" && (copy === undefined || !this.#isExposed(copy))) return;
    log(`the tail of ${name} is DAMAGED: ${fault} at byte ${at} of ${path}`);
    tailChecker.harm(name);
    if (fault === "Flip") {
      for (const each of places) disk.write(file, Uint8Array.of((bytes[each] ?? 0) ^ 0x10), each);
    } else if (fault === "Zeros") {
      for (const each of places) disk.write(file, new Uint8Array(512), each - (each % 512));
    } else if (fault === "Truncate") {
      disk.truncate(file, random.pick([at, at + PAGE_BYTES]));
    } else if (fault === "Delete") {
      disk.unlink(path);
    } else if (fault === "Wipe") {
      machine.wipe();
    } else {
      this.rollBack(machine);
    }
    disk.syncAll();
  }

  /** Puts the copy of `copyTail` in the place of the machine's tail. The machine is off. */
  rollBack(machine: Machine): void {
    const { disk, name } = machine;
    this.#deps.tailChecker.harm(name);
    for (const each of filesOf(machine)) disk.unlink(each);
    // The files are back in place even on a full disk.
    const { capacityBytes, fault } = disk;
    Object.assign(disk, { capacityBytes: Infinity, fault: undefined });
    for (const [each, content] of this.#copies.get(machine)?.files ?? []) {
      disk.append(disk.create(each), content);
    }
    Object.assign(disk, { capacityBytes, fault });
    disk.syncAll();
  }

  /** Only if no named tail is left, and only on a member that says that it waits. */
  acceptLoss(): void {
    const { machines, tailChecker, log } = this.#deps;
    const { last } = this;
    if (last?.successor?.tails === undefined || tailChecker.intactOwners(last).length > 0) return;
    if (this.#isAsking()) return;
    const machine = machines.find(({ member }) => {
      const status = member?.status;
      const isWaiting = status?.canTakeOver === true && status.successor?.waitsFor !== undefined;
      // The status has the last applied slot, which is before an unfinished group.
      return isWaiting && member?.planLoss().slot === last.slot;
    });
    if (machine === undefined) return;
    log(`a person ACCEPTS THE LOSS after slot ${last.slot} on ${machine.name}`);
    tailChecker.acceptedSlots.add(last.slot);
    const { member } = machine;
    this.#isAsking = () => machine.member === member;
    const answered = (): unknown => (this.#isAsking = () => false);
    member?.acceptLoss(last.slot, new AbortController().signal).then(answered, answered);
  }

  /** No member can tell a copy from this naming that has all pieces that the log knows of. */
  #isExposed({ newest }: TailCopy): boolean {
    const { connection, tails } = this.last?.successor ?? {};
    if (tails === undefined || newest === undefined || newest.connection !== connection) {
      return true;
    }
    return newest.number < tails.synced;
  }

  /** The primary loses its successor and can't drop it: the drop and the release compete. */
  #slowDrop(msMax: number): void {
    const { random, later } = this.#deps;
    const [primary] = this.pair;
    if (primary === undefined) return;
    primary.peer.partition(random.pick(["outgoing", "incoming", "both"]));
    primary.route.state = random.pick(["cut", "mute", "refused"]);
    later(2 * msMax, () => primary.peer.partition("none"));
    later(2 * msMax, () => (primary.route.state = "open"));
  }

  #powerFailure(machine: Machine): void {
    machine.powerFailure();
    this.#deps.restart(machine);
  }
}

function filesOf({ disk }: Machine): string[] {
  return disk.list(TAIL).map(({ name }) => `${TAIL}/${name}`);
}
