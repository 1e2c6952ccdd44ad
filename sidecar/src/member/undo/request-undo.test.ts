import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { hasCode } from "../../base/errors.ts";
import type { Replication } from "../member-deps.ts";
import { World, type Machine } from "../testing/member-world.ts";

// The simulator's scenario Undo has the group and the faults. Here a download outlasts many terms.

const DOWNLOAD_MS = 300_000;
const failover = { restartGraceMs: 3000, openTimeoutMs: 10_000 };
const never = new AbortController().signal;

let world: World;
let events: string[];
let config: { failover: typeof failover; restoreInPlace: "Allow" | "Forbid" };

beforeEach(() => {
  world = new World();
  events = [];
  config = { failover, restoreInPlace: "Allow" };
});
afterEach(() => world.close());

async function start(...names: string[]): Promise<Machine[]> {
  for (const name of names) {
    const machine = world.machine(name);
    const prepareUndo: Replication["prepareUndo"] = async (_request, _input, signal) => {
      events.push("download");
      const terms = new Set(machine.master.epochs).size;
      await machine.clock.sleep(DOWNLOAD_MS, signal);
      // The end of another term could have replaced its pod.
      expect(new Set(machine.master.epochs).size).toBe(terms);
      return {
        to: { slot: 1 },
        check: () => undefined,
        commit: async () => void events.push("commit"),
        discard: async () => void events.push("discard"),
      };
    };
    const discardUndo = async (): Promise<void> => void events.push("discard part");
    machine.start(config, { prepareUndo, discardUndo });
    await world.until(() => machine.role === (name === names[0] ? "Primary" : "Standby"));
  }
  return [...world.machines.values()];
}

function failEverywhere(): void {
  for (const { master } of world.machines.values()) master.crashAfterMs = 10;
  world.primaries[0]?.master.crash({ code: 1, signal: undefined });
}

/** With the epoch that the command would plan. */
function ask({ member }: Machine, slot = 1, signal = never): Promise<unknown> {
  const { epoch, kind } = world.log.entries.at(-1)!.header;
  const request = { slot, epoch: epoch + (kind === "release" ? 1 : 0) };
  return world.settle(member.undo(request, signal), 2 * DOWNLOAD_MS);
}

async function askUntilDone(machine: Machine): Promise<void> {
  for (let attempt = 1; !events.includes("commit"); attempt++) {
    expect(attempt).toBeLessThanOrEqual(3);
    await ask(machine).catch((error: unknown) => {
      if (!hasCode(error, "NotPrimary", "UndoRefused")) throw error;
    });
    await world.pass(1000);
  }
}

test.each([[["a"]], [["a", "b", "c"]]])(
  "a download outlasts the terms of a master that fails on all of %j",
  async (names) => {
    const [a] = await start(...names);
    failEverywhere();
    await askUntilDone(a!);
    expect(events).toEqual(["download", "commit", "discard"]);
  },
);

test("a standby downloads while another member tries the failing master again", async () => {
  const [a, b] = await start("a", "b");
  failEverywhere();
  await world.until(() => new Set(b!.master.epochs).size === 2);
  await world.pass(1000);
  expect(b!.role).toBe("Promoting");
  await askUntilDone(a!);
  expect(events).toEqual(["download", "commit", "discard"]);
});

test("a download ends soon after another member has taken over for good", async () => {
  const [a] = await start("a", "b");
  const asked = ask(a!);
  a!.member.failTerm({ cause: "Exited", reason: "it has ended" });
  await expect(asked).rejects.toMatchObject({ code: "NotPrimary", hint: "Run it on b." });
  expect(world.scheduler.nowMs).toBeLessThan(DOWNLOAD_MS);
});

test("a download that no request asks for again is removed", async () => {
  const [a] = await start("a", "b");
  failEverywhere();
  await expect(ask(a!)).rejects.toMatchObject({ code: "UndoRefused" });
  expect(events).toEqual(["download"]);
  await world.until(() => events.includes("discard"), 700_000);
});

test("a request with another target finds the files of the kept download", async () => {
  const [a] = await start("a", "b");
  failEverywhere();
  await expect(ask(a!)).rejects.toMatchObject({ code: "UndoRefused" });
  await world.pass(1000);
  await ask(a!, 2).catch(() => undefined);
  expect(events.slice(0, 2)).toEqual(["download", "download"]);
});

test("an interrupted download is removed only after ten minutes", async () => {
  const [a] = await start("a");
  const command = new AbortController();
  a!.clock.after(1000, () => command.abort(new Error("Ctrl-C")));
  await expect(ask(a!, 1, command.signal)).rejects.toThrow("Ctrl-C");
  await world.pass(590_000);
  expect(events).toEqual(["download"]);
  await world.until(() => events.includes("discard part"), 20_000);
});

const forbid = (): void => void (config.restoreInPlace = "Forbid");

test.each([
  ["serves", "before the request", []],
  ["serves", "during the download", ["download"]],
  ["fails everywhere", "before the request", []],
  ["fails everywhere", "during the download", ["download"]],
])("while the master %s, an undo that is forbidden %s is refused", async (master, when, steps) => {
  const [a] = await start("a", "b");
  if (master !== "serves") {
    failEverywhere();
    await world.pass(60_000);
  }
  if (when === "before the request") forbid();
  else a!.clock.after(DOWNLOAD_MS / 2, forbid);
  await expect(ask(a!)).rejects.toThrow("restoreInPlace: Forbid");
  expect(events).toEqual(steps);
});
