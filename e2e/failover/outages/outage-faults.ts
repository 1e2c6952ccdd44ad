import { execFile } from "node:child_process";
import { readdirSync, readFileSync, rmSync, statfsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import type { MemberProcess } from "../../cli/member-process.ts";
import type { FaultProxy } from "../../servers/fault-proxy.ts";
import { processTree } from "../../tools/processes.ts";
import type { Volume } from "../tails/machine-volume.ts";

const run = promisify(execFile);

export interface Machine {
  readonly member: MemberProcess;
  readonly volume: Volume;
  /** Its way to the bucket. */
  readonly proxy: FaultProxy;
  /** For clients. The master listens on the next one. */
  readonly port: number;
}

/** Returns what must be undone before the machine's processes can end. */
type Fault = (machine: Machine) => Promise<(() => unknown) | void>;

function signalMaster({ member }: Machine, signal: NodeJS.Signals): void {
  for (const pid of processTree(member.pid)) {
    try {
      if (readFileSync(`/proc/${pid}/comm`, "utf8") === "kvrocks\n") process.kill(pid, signal);
    } catch {
      // It has ended.
    }
  }
}

/** Outside of the data directory's files, which would be shipped. */
async function fill({ member }: Machine, leftBytes: number): Promise<() => void> {
  const path = `${member.data}/.metamaster/filler`;
  const { bavail, bfree, bsize } = statfsSync(member.data);
  const bytes = leftBytes === 0 ? 2 * bfree * bsize : bavail * bsize - leftBytes;
  await run("fallocate", ["--length", `${bytes}`, path]).catch(() => undefined);
  return () => rmSync(path);
}

async function rejectWrites({ member }: Machine, files: RegExp, ms: number): Promise<void> {
  const names = readdirSync(member.data, { recursive: true, encoding: "utf8" });
  const paths = names.filter((name) => files.test(name)).map((name) => `${member.data}/${name}`);
  await run("chattr", ["+i", ...paths]);
  await sleep(ms);
  await run("chattr", ["-i", ...paths]);
}

/** The primary serves through this fault, until its successor replaces it after a minute. */
export const CUT_OFF = "the bucket doesn't answer";

export const outageFaults: Readonly<Record<string, Fault>> = {
  "the master is frozen": async (machine) => signalMaster(machine, "SIGSTOP"),
  "a switchover follows a freeze": async (machine) => {
    signalMaster(machine, "SIGSTOP");
    // The ports of `OnReply` are only among the flags of `run`.
    const result = await machine.member.cli("switchover", "--set=durability=Async");
    if (result.code !== 0) throw new Error(`The switchover failed: ${JSON.stringify(result)}`);
  },
  "the master and its restart freeze": async (machine) => {
    const timer = setInterval(() => signalMaster(machine, "SIGSTOP"), 10);
    return () => clearInterval(timer);
  },
  "the master exits again and again": async (machine) => {
    const timer = setInterval(() => signalMaster(machine, "SIGKILL"), 100);
    return () => clearInterval(timer);
  },
  "the disk is full": (machine) => fill(machine, 0),
  "the disk is read-only": async ({ member }) =>
    void (await run("mount", ["-o", "remount,abort", member.data])),
  "the disk answers EIO": ({ volume }) => volume.cutPower(),
  "the disk rejects writes for 3 s": (machine) =>
    rejectWrites(machine, /\/\d+\.log$|^\.metamaster$/, 3000),
  "the disk rejects writes between two checks": (machine) =>
    rejectWrites(machine, /\/(\d+\.log|LOG)$/, 500),
  "the disk hangs": async ({ member }) => {
    await run("fsfreeze", ["--freeze", member.data]);
    return () => run("fsfreeze", ["--unfreeze", member.data]);
  },
  [CUT_OFF]: async ({ proxy }) => {
    await proxy.set({ kind: "stall" });
    return () => proxy.set({ kind: "none" });
  },
};
